package adminclient

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Producer describes one producer's state in one partition.
type Producer struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	ID        int64  `json:"producer_id"`
	Epoch     int32  `json:"epoch"`
	Next      int32  `json:"next_sequence"`
	Idle      int64  `json:"idle_ms"`
	// Batches is the deduplication window, oldest first. It is null unless the broker is OnceMQ.
	Batches []Batch `json:"batches"`
}

// Batch is a batch in a producer's window.
type Batch struct {
	First  int32 `json:"first_sequence"`
	Last   int32 `json:"last_sequence"`
	Offset int64 `json:"offset"` // base offset; -1 if all its records were duplicates
}

// producerPageItems is low, because a partition can have 100,000 producers.
const producerPageItems = 100

// Producers yields the producers of partitions of one topic, in the order of partitions and each
// sorted by ID. It requests a page only when the one before it is consumed, because all producers
// may not fit in memory.
func (l *Leaders) Producers(ctx context.Context, partitions []TopicPartition) iter.Seq2[TopicPartition, Result[[]Producer]] {
	pages, describe := Paging{producerPageItems, ShortPageBytes, l.c.Timeouts.Leader}, describeProducers(l.now)
	return func(yield func(TopicPartition, Result[[]Producer]) bool) {
		for page := range slices.Chunk(partitions, pages.Items) {
			described := AskLeaders(ctx, l, pages, page, describe)
			for i, p := range page {
				r := described[p]
				if errors.Is(r.Err, kerr.InvalidRequest) { // too many producers for one response
					r = AskLeaders(ctx, l, pages, page[i:i+1], describe)[p]
				}
				if !yield(p, r) {
					return
				}
			}
		}
	}
}

// describeProducers returns the request for the producers of partitions of one topic.
func describeProducers(now func() time.Time) LeaderRequest[[]Producer] {
	return func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (Results[TopicPartition, []Producer], error) {
		topic := ByTopic(page)[0]
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic.Topic, Partitions: topic.Partitions}}
		wire.RequestProducerWindows(req)
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(Results[TopicPartition, []Producer], len(page))
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				list, err := producersOf(t.Topic, &t.Partitions[i], now())
				got[TopicPartition{t.Topic, t.Partitions[i].Partition}] = Result[[]Producer]{list, err}
			}
		}
		return got, nil
	}
}

// producersOf returns the producers in one partition's response, sorted by ID.
func producersOf(topic string, row *kmsg.DescribeProducersResponseTopicPartition, now time.Time) ([]Producer, error) {
	if err := kerr.ErrorForCode(row.ErrorCode); err != nil {
		return nil, err
	}
	windows, err := wire.ProducerWindows(row)
	if err != nil {
		return nil, err
	}
	list := make([]Producer, len(row.ActiveProducers))
	for i, p := range row.ActiveProducers {
		list[i] = Producer{
			Topic: topic, Partition: row.Partition, ID: p.ProducerID, Epoch: p.ProducerEpoch, Next: (p.LastSequence + 1) & math.MaxInt32,
			Idle: max(now.UnixMilli()-p.LastTimestamp, 0),
		}
		if windows != nil {
			list[i].setWindow(windows[i])
		}
	}
	slices.SortFunc(list, func(a, b Producer) int { return cmp.Compare(a.ID, b.ID) })
	return list, nil
}

func (p *Producer) setWindow(w wire.ProducerWindow) {
	p.Idle, p.Batches = w.Idle.Milliseconds(), []Batch{}
	for _, b := range w.Batches {
		p.Batches = append(p.Batches, Batch{int32(b.First), int32(b.Last), int64(b.Base)})
	}
}
