package adminclient

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// KeyedLog describes a partition of a topic with idempotency keys.
type KeyedLog struct {
	// End is the log end offset. It covers every record that was acknowledged before the request.
	End  int64
	Lost lostrange.Range
	// Window is the age up to which the partition still has its keys, or 0 if it has none.
	Window time.Duration
}

// KeyedLogs describes all partitions of a topic, by their number.
func (c *Client) KeyedLogs(ctx context.Context, now func() time.Time, name string) ([]KeyedLog, error) {
	topic := c.LookupTopics(ctx, []string{name})[name]
	if topic.Err != nil {
		return nil, topic.Err
	}

	extend := func(request *kmsg.ListOffsetsRequest) {
		wire.RequestKeyStats(request)
		wire.RequestLostRange(request)
	}
	read := func(p *kmsg.ListOffsetsResponseTopicPartition) KeyedLog {
		log := KeyedLog{End: p.Offset, Lost: wire.LostRangeOf(p)}
		if keys := wire.KeyStatsOf(p); keys != nil {
			log.Window = keys.Window
		}
		return log
	}

	partitions := PartitionsOf(name, topic.Value.Partitions.Numbers())
	results := listOffsets(ctx, c.Leaders(now, topic.Value), partitions, LogEnd, extend, read)

	logs := make([]KeyedLog, len(partitions))
	for number := range logs {
		result := results[TopicPartition{name, int32(number)}]
		if result.Err != nil {
			return nil, result.Err
		}
		logs[number] = result.Value
	}
	return logs, nil
}

// ShortestWindow returns the age up to which all logs still have their idempotency keys.
func ShortestWindow(logs []KeyedLog) (window time.Duration) {
	for i, log := range logs {
		if i == 0 || log.Window < window {
			window = log.Window
		}
	}
	return window
}

// KeyWindow is ShortestWindow for the partitions of a topic.
func (c *Client) KeyWindow(ctx context.Context, now func() time.Time, name string) (time.Duration, error) {
	logs, err := c.KeyedLogs(ctx, now, name)
	return ShortestWindow(logs), err
}

// AnyPartition makes a KeyQuery ask all partitions.
const AnyPartition = -1

// KeyQuery asks for the record with an idempotency key.
type KeyQuery struct {
	Key       string
	Partition int32
}

// keyQueriesMax limits the queries that are in flight, each of which is a request of its own.
const keyQueriesMax = 16

// KeyOffsets returns an offset for each query, which is -1 if no partition that it asks has the key.
// Unlike package keylookup, it reads the metadata only once, and can leave out partitions.
func (c *Client) KeyOffsets(ctx context.Context, now func() time.Time, name string, queries []KeyQuery) ([]int64, error) {
	topic := c.LookupTopics(ctx, []string{name})[name]
	if topic.Err != nil {
		return nil, topic.Err
	}

	offsets := make([]int64, len(queries))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(keyQueriesMax)
	for i, query := range queries {
		numbers := []int32{query.Partition}
		if query.Partition == AnyPartition {
			numbers = topic.Value.Partitions.Numbers()
		}
		group.Go(func() (err error) {
			offsets[i], err = c.Leaders(now, topic.Value).keyOffset(ctx, PartitionsOf(name, numbers), query.Key)
			return err
		})
	}
	return offsets, group.Wait()
}

func (l *Leaders) keyOffset(ctx context.Context, partitions []TopicPartition, key string) (int64, error) {
	extend := func(request *kmsg.ListOffsetsRequest) { wire.RequestKeyLookup(request, []byte(key)) }
	read := func(p *kmsg.ListOffsetsResponseTopicPartition) *int64 {
		if _, lookedUp := wire.KeyWindowOf(p); !lookedUp {
			return nil
		}
		return new(p.Offset)
	}

	offset := int64(-1)
	for _, result := range listOffsets(ctx, l, partitions, LogEnd, extend, read) {
		if result.Err != nil {
			return 0, result.Err
		}
		if result.Value == nil {
			return 0, errors.New("the broker cannot look up idempotency keys")
		}
		offset = max(offset, *result.Value)
	}
	return offset, nil
}
