package request

import (
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// Shares is the part of a Partition that delivers records to share groups. partition.Shares
// describes the methods.
type Shares interface {
	Fetch(*sharequeue.Acknowledgment, sharequeue.Fetch)
	Acknowledge(sharequeue.Acknowledgment)
	Acquire(sharequeue.Acquisition)
	EndSession(sharequeue.Session)
	TurnBytes(turn share.Range, maxBytes int) (int, error)
}
