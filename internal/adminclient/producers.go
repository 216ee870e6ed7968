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
	ID        int64  `json:"producer_id"`   // the producer ID
	Epoch     int32  `json:"epoch"`         // the producer epoch
	Next      int32  `json:"next_sequence"` // the sequence at which the next batch must start
	Idle      int64  `json:"idle_ms"`       // the time since the last batch
	// Batches holds the last stored batches, oldest first. It is null unless the broker is OnceMQ.
	Batches []Batch `json:"batches"`
	// TransactionStart is the first offset of the producer's open transaction, and absent without
	// one.
	TransactionStart *int64 `json:"transaction_start_offset,omitempty"`
}

// Batch is a batch in a producer's window.
type Batch struct {
	First  int32 `json:"first_sequence"` // the sequence of the first record
	Last   int32 `json:"last_sequence"`  // the sequence of the last record
	Offset int64 `json:"offset"`         // the base offset, or -1 if all records were duplicates
}

// producerPages are short, because a partition can have 100,000 producers.
func (c *Client) producerPages() Paging { return Paging{100, ShortPageBytes, c.Timeouts.Leader} }

// Producers yields the producers of partitions of one topic, in the order of partitions and each
// sorted by ID. It requests a page only when the one before it is consumed, because all producers
// may not fit in memory.
func (l *Leaders) Producers(ctx context.Context, partitions []TopicPartition) iter.Seq2[TopicPartition, Result[[]Producer]] {
	return func(yield func(TopicPartition, Result[[]Producer]) bool) {
		pages := l.c.producerPages()
		for page := range slices.Chunk(partitions, pages.Items) {
			described := NameDenials(AskLeaders(ctx, l, pages, page, describeProducers(l.now, nil)), kmsg.ACLOperationRead)
			for _, p := range page {
				r := l.retryAlone(ctx, p, described[p], nil)
				if !yield(p, Result[[]Producer]{r.Value.list, r.Err}) {
					return
				}
			}
		}
	}
}

// producerList is the requested producers of a partition, and the number of all its producers.
type producerList struct {
	list  []Producer
	count int
}

// retryAlone returns got, unless the response had too many producers of other partitions. It then
// requests p alone.
func (l *Leaders) retryAlone(ctx context.Context, p TopicPartition, got Result[producerList], only *wire.ProducerRange) Result[producerList] {
	if !errors.Is(got.Err, kerr.InvalidRequest) {
		return got
	}
	return AskLeaders(ctx, l, l.c.producerPages(), []TopicPartition{p}, describeProducers(l.now, only))[p]
}

// describeProducers returns the request for the producers of partitions of one topic. only is nil
// for all producers.
func describeProducers(now func() time.Time, only *wire.ProducerRange) LeaderRequest[producerList] {
	return func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (Results[TopicPartition, producerList], error) {
		topic := ByTopic(page)[0]
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic.Topic, Partitions: topic.Partitions}}
		wire.RequestProducerWindows(req)
		if only != nil {
			wire.RequestProducerRange(req, *only)
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(Results[TopicPartition, producerList], len(page))
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				row := &t.Partitions[i]
				list, err := producersOf(t.Topic, row, now())
				count, _ := wire.ProducerCount(row)
				got[TopicPartition{t.Topic, row.Partition}] = Result[producerList]{producerList{list, count}, err}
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
		if p.CurrentTxnStartOffset >= 0 {
			list[i].TransactionStart = new(p.CurrentTxnStartOffset)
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

// ProducerPage returns at most limit of the producers that Producers yields, from the one at
// offset, and the number of all. Only those producers are transferred, unless a leader is too old
// for ranges. A partition that fails is left out and added to missing, but a denial is an error.
func (l *Leaders) ProducerPage(ctx context.Context, partitions []TopicPartition, offset, limit int, missing *Failures) (page []Producer, total int, err error) {
	counts := l.producerRanges(ctx, partitions, &wire.ProducerRange{})
	var onPage []TopicPartition
	skip := 0
	for _, p := range partitions {
		count := counts[p]
		if errors.Is(count.Err, kerr.TopicAuthorizationFailed) {
			return nil, 0, count.Err
		}
		missing.Add(count.Err, "describe producers of %v", p)
		if n := count.Value.count; n > 0 && total+n > offset && total-offset < limit {
			onPage, skip = append(onPage, p), max(skip, offset-total)
		}
		total += count.Value.count
	}
	// A request has one range, and only the page's first partition does not start at 0.
	first := min(len(onPage), 1)
	page = []Producer{}
	for _, part := range [][]TopicPartition{onPage[:first], onPage[first:]} {
		ranges := l.producerRanges(ctx, part, &wire.ProducerRange{Skip: uint32(skip), Limit: uint32(limit)})
		for _, p := range part {
			missing.Add(ranges[p].Err, "describe producers of %v", p)
			page = append(page, ranges[p].Value.list...)
		}
		skip = 0
	}
	return page[:min(limit, len(page))], total, nil
}

// producerRanges returns the same range of each partition's producers.
func (l *Leaders) producerRanges(ctx context.Context, partitions []TopicPartition, r *wire.ProducerRange) Results[TopicPartition, producerList] {
	pages := l.c.partitionPages()
	pages.Bytes = ShortPageBytes
	got := NameDenials(AskLeaders(ctx, l, pages, partitions, describeProducers(l.now, r)), kmsg.ACLOperationRead)
	for _, p := range partitions {
		got[p] = l.retryAlone(ctx, p, got[p], r)
	}
	return got
}
