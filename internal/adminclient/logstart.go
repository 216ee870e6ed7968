package adminclient

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Start is a partition's log start offset, with the offsets on both sides of it that are known to
// have no record. Other brokers than OnceMQ report none of these.
type Start struct {
	Offset int64
	Gaps   gaps.List
}

// Missed returns how many records from an offset on are deleted.
func (s Start) Missed(from int64) int64 {
	return s.Gaps.Records(batch.Offset(from), batch.Offset(s.Offset))
}

// Lag returns how many records from an offset to before end are not deleted.
func (s Start) Lag(from, end int64) int64 {
	return s.Gaps.Records(batch.Offset(max(from, s.Offset)), batch.Offset(end))
}

// Starts returns the Start of each partition.
func (l *Leaders) Starts(ctx context.Context, partitions []TopicPartition) Results[TopicPartition, Start] {
	return listOffsets(ctx, l, partitions, LogStart, wire.RequestGaps, func(p *kmsg.ListOffsetsResponseTopicPartition) Start {
		return Start{Offset: p.Offset, Gaps: wire.GapsOf(p)}
	})
}
