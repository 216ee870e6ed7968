package node

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/keycalls"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// topicHost implements keydedup.TopicHost.
type topicHost struct {
	id      metadata.PartitionID
	calls   *keycalls.Router
	letters *deadletter.Service
	running context.Context
}

// Partition implements keydedup.TopicHost.
func (h *topicHost) Partition() int32 { return h.id.Partition }

// After implements keydedup.TopicHost.
func (h *topicHost) After(d time.Duration, f func()) { afterFunc(d, f) }

// QueryKeys implements keydedup.TopicHost.
func (h *topicHost) QueryKeys(q keyround.Query, to []int32, done func([]keyround.Reply)) {
	h.calls.Query(h.id.Topic, q, to, done)
}

// WriteConflicts implements keydedup.TopicHost.
func (h *topicHost) WriteConflicts(c keydedup.Conflicts, done func(error)) {
	h.letters.WriteConflicts(h.running, h.id, c, done)
}

// keyChecker passes each query to the local replica that find returns.
func keyChecker(find func(topic [16]byte, index int32) (*partition.Replica, bool)) keycalls.Checker {
	return func(topic [16]byte, index int32, q keyround.Query, done func(keyround.Reply)) {
		if replica, ok := find(topic, index); ok {
			replica.CheckKeys(q, done)
		} else {
			done(keyround.Reply{})
		}
	}
}
