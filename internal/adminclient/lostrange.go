package adminclient

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Removed says which records a partition no longer has, and why.
type Removed struct {
	LogStart batch.Offset
	// Lost covers the offsets that an operator has given up. It is empty for Apache Kafka.
	Lost lostrange.Range
}

// DeletedBelow returns the offset below which all records were deleted on purpose.
func (r Removed) DeletedBelow() batch.Offset { return r.Lost.DeletedBelow(r.LogStart) }

// Removed returns the log start offset and the lost range of each partition.
func (l *Leaders) Removed(ctx context.Context, partitions []TopicPartition) Results[TopicPartition, Removed] {
	return listOffsets(ctx, l, partitions, LogStart, wire.RequestLostRange, func(p *kmsg.ListOffsetsResponseTopicPartition) Removed {
		return Removed{LogStart: batch.Offset(p.Offset), Lost: wire.LostRangeOf(p)}
	})
}

// LookupLeaders returns the leaders of the partitions' topics. A topic whose lookup fails has none.
func (c *Client) LookupLeaders(ctx context.Context, now func() time.Time, partitions []TopicPartition) *Leaders {
	leaders := c.Leaders(now)
	for name, topic := range c.LookupTopics(ctx, ByTopic(partitions).Topics()) {
		leaders.Topics[name] = topic.Value
	}
	return leaders
}

// readBounds sends its two requests concurrently, so that a paused node does not use up the time of the
// second. It has no clock, so only the deadline of ctx ends its retries.
func (c *Client) readBounds(ctx context.Context, partitions []TopicPartition) (ends Results[TopicPartition, int64], removed Results[TopicPartition, Removed]) {
	leaders := func() *Leaders {
		l := c.LookupLeaders(ctx, func() time.Time { return time.Time{} }, partitions)
		l.SkipLeaderless = true
		return l
	}

	var reads sync.WaitGroup
	reads.Go(func() { ends = leaders().Offsets(ctx, partitions, LogEnd) })
	removed = leaders().Removed(ctx, partitions)
	reads.Wait()
	return ends, removed
}

// LostByMirror returns the difference for offsets that a mirror has lost before its end. Copying only
// appends, so it does not bring them back.
func LostByMirror(at TopicPartition, lost lostrange.Range) adminapi.Difference {
	text := fmt.Sprintf("%v lacks the offsets %v or some of them: "+
		"if the source is intact and has them, stop all copiers, delete the mirror, and copy it again", at, lost)
	return adminapi.Difference{Kind: adminapi.RecordsDiffer, Text: text}
}
