package queue

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// fetchBytes limits a fetch response, except for its first batch.
const fetchBytes = 1 << 20

// Span is the offsets from Next to before Until in a partition.
type Span struct {
	Partition   int32
	Next, Until int64
}

// only returns the part of s that has one offset, which may be empty.
func (s Span) only(offset int64) *Span {
	return &Span{Partition: s.Partition, Next: max(offset, s.Next), Until: min(offset+1, s.Until)}
}

// Visitor gets a record that is valid only during the call, and returns false to stop before it.
type Visitor func(*record.Record) bool

// FetchFunc visits some of the first records of a span, and advances it even if it then fails.
type FetchFunc func(ctx context.Context, topic kadm.TopicDetail, span *Span, visit Visitor) error

// topicLog reads and writes one topic, and follows its leaders.
type topicLog struct {
	q       *Queue
	name    string
	id      kadm.TopicID
	leaders *adminclient.Leaders
}

func (q *Queue) open(topic kadm.TopicDetail) *topicLog {
	return &topicLog{q: q, name: topic.Topic, id: topic.ID, leaders: q.Client.Leaders(q.Now, topic)}
}

func (l *topicLog) partitions() int32 { return int32(len(l.leaders.Topics[l.name].Partitions)) }

// span returns all offsets of a partition.
func (l *topicLog) span(ctx context.Context, partition int32) (Span, error) {
	at := adminclient.TopicPartition{Topic: l.name, Partition: partition}
	start := l.leaders.Offsets(ctx, []adminclient.TopicPartition{at}, adminclient.LogStart)[at]
	end := l.leaders.Offsets(ctx, []adminclient.TopicPartition{at}, adminclient.LogEnd)[at]

	span := Span{Partition: partition, Next: start.Value, Until: end.Value}
	return span, topicError(cmp.Or(start.Err, end.Err), "describe", l.name, "get the offsets of")
}

// ask repeats a request to a partition's leader until it succeeds, or the client gives up.
func (l *topicLog) ask(ctx context.Context, partition int32, request func(context.Context, kadm.TopicDetail) error) error {
	at := adminclient.TopicPartition{Topic: l.name, Partition: partition}
	once := adminclient.Paging{Items: 1, Timeout: l.q.Client.Timeouts.Request}

	return adminclient.AskLeaders(ctx, l.leaders, once, []adminclient.TopicPartition{at},
		func(ctx context.Context, _ *kgo.Broker, _ []adminclient.TopicPartition) (adminclient.Results[adminclient.TopicPartition, struct{}], error) {
			topic := l.leaders.Topics[l.name]
			if topic.ID != l.id {
				return nil, errorOf(ErrUnsuitable, "it was deleted and created again")
			}
			return adminclient.Results[adminclient.TopicPartition, struct{}]{at: {Err: request(ctx, topic)}}, nil
		})[at].Err
}

// read advances a span to its end, or until visit returns false.
func (l *topicLog) read(ctx context.Context, span *Span, visit Visitor) error {
	fetch := l.q.Fetch
	if fetch == nil {
		fetch = l.q.fetch
	}

	for more := true; more && span.Next < span.Until; {
		err := l.ask(ctx, span.Partition, func(ctx context.Context, topic kadm.TopicDetail) error {
			from := span.Next
			err := fetch(ctx, topic, span, func(r *record.Record) bool {
				more = visit(r)
				return more
			})

			// A new leader's high watermark can be behind for a moment.
			if err == nil && more && span.Next == from {
				return kerr.OffsetNotAvailable
			}
			return err
		})
		if err != nil {
			return topicError(err, "read", l.name, "read")
		}
	}
	return nil
}

func (q *Queue) leaderOf(topic kadm.TopicDetail, partition int32) *kgo.Broker {
	return q.Client.Kafka.Broker(int(topic.Partitions[partition].Leader))
}

// fetch is the default of Queue.Fetch.
func (q *Queue) fetch(ctx context.Context, topic kadm.TopicDetail, span *Span, visit Visitor) error {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = span.Partition
	partition.FetchOffset = span.Next
	partition.PartitionMaxBytes = fetchBytes
	req := kmsg.NewPtrFetchRequest()
	req.Topics = []kmsg.FetchRequestTopic{{Topic: topic.Topic, TopicID: topic.ID, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}

	resp, err := req.RequestWith(ctx, q.leaderOf(topic, span.Partition))
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return cmp.Or(kerr.ErrorForCode(resp.ErrorCode), adminclient.ErrMissingResult)
	}

	fetched := &resp.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(fetched.ErrorCode); err != nil {
		return err
	}
	return visitBatches(fetched.RecordBatches, span, visit)
}

// visitBatches advances a span through the whole batches in b.
func visitBatches(b []byte, span *Span, visit Visitor) error {
	decompressor := record.NewDecompressor(record.WindowMax)
	for len(b) > 0 && span.Next < span.Until {
		h, err := batch.CheckCompacted(b)
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", span.Next, err)
		}
		plain, err := decompressor.Decompress(h, b[batch.HeaderSize:h.Size])
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", span.Next, err)
		}

		for r, err := range record.All(plain, h) {
			switch offset := int64(r.Offset); {
			case err != nil:
				return fmt.Errorf("batch at offset %d: %w", span.Next, err)
			case h.Control() || offset < span.Next || offset >= span.Until:
			case visit(&r):
				span.Next = offset + 1
			default:
				span.Next = offset
				return nil
			}
		}

		span.Next = max(span.Next, min(int64(h.NextOffset()), span.Until))
		b = b[h.Size:]
	}
	return nil
}
