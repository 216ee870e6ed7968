package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// ProducersOptions configures Producers.
type ProducersOptions struct {
	Brokers   Brokers
	Topic     string
	Partition int32 // or AnyPartition for all
	JSON      bool
}

// describedProducer is the output for one producer's state in one partition.
type describedProducer struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	ID        int64  `json:"producer_id"`
	Epoch     int32  `json:"epoch"`
	Next      int32  `json:"next_sequence"`
	Idle      int64  `json:"idle_ms"`
	// Batches is the deduplication window, oldest first. It is null unless the broker is OnceMQ.
	Batches []describedBatch `json:"batches"`
}

type describedBatch struct {
	First  int32 `json:"first_sequence"`
	Last   int32 `json:"last_sequence"`
	Offset int64 `json:"offset"` // base offset; -1 if all its records were duplicates
}

// Producers prints the producer state that each partition's leader holds. A failure does not stop
// the other partitions and is returned at the end.
func Producers(ctx context.Context, env Env, o ProducersOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o ProducersOptions) run(ctx context.Context, env Env, c *connection) error {
	detail, err := c.lookupTopic(ctx, o.Topic)
	if err != nil {
		return err
	}
	chosen, err := selectPartitions(detail, o.Partition)
	if err != nil {
		return err
	}
	out := bufio.NewWriter(env.Out)
	if !o.JSON {
		_ = escape.Linef(out, producerRow, "PARTITION", "PRODUCER ID", "EPOCH", "NEXT", "IDLE", "BATCHES (SEQUENCES @ OFFSET)")
	}
	l, describe := c.leaders(env, detail), describeProducers(env.Now)
	var missing failures
	// Print each page before requesting the next, because the producers may not fit in memory.
	for page := range slices.Chunk(partitionsOf(o.Topic, chosen), producerPages.items) {
		described := askLeaders(ctx, l, producerPages, page, describe)
		for i, p := range page {
			r := described[p]
			if errors.Is(r.err, kerr.InvalidRequest) { // too many producers for one response
				r = askLeaders(ctx, l, producerPages, page[i:i+1], describe)[p]
			}
			if ctx.Err() != nil {
				return errors.Join(ErrInterrupted, out.Flush())
			}
			missing.add(r.err, "describe producers of %v", p)
			if err := printProducers(out, r.value, o.JSON); err != nil {
				return err
			}
		}
	}
	return errors.Join(out.Flush(), missing.err())
}

// describeProducers returns the request for the producers of partitions of one topic.
func describeProducers(now func() time.Time) leaderRequest[[]describedProducer] {
	return func(ctx context.Context, leader *kgo.Broker, page []topicPartition) (results[topicPartition, []describedProducer], error) {
		topic := byTopic(page)[0]
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic.Topic, Partitions: topic.Partitions}}
		wire.RequestProducerWindows(req)
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(results[topicPartition, []describedProducer], len(page))
		for _, t := range resp.Topics {
			for i := range t.Partitions {
				list, err := producersOf(t.Topic, &t.Partitions[i], now())
				got[topicPartition{t.Topic, t.Partitions[i].Partition}] = result[[]describedProducer]{list, err}
			}
		}
		return got, nil
	}
}

// producersOf returns the producers in one partition's response, sorted by ID.
func producersOf(topic string, row *kmsg.DescribeProducersResponseTopicPartition, now time.Time) ([]describedProducer, error) {
	if err := kerr.ErrorForCode(row.ErrorCode); err != nil {
		return nil, err
	}
	windows, err := wire.ProducerWindows(row)
	if err != nil {
		return nil, err
	}
	list := make([]describedProducer, len(row.ActiveProducers))
	for i, p := range row.ActiveProducers {
		list[i] = describedProducer{
			Topic: topic, Partition: row.Partition, ID: p.ProducerID, Epoch: p.ProducerEpoch, Next: (p.LastSequence + 1) & math.MaxInt32,
			Idle: max(now.UnixMilli()-p.LastTimestamp, 0),
		}
		if windows != nil {
			list[i].setWindow(windows[i])
		}
	}
	slices.SortFunc(list, func(a, b describedProducer) int { return cmp.Compare(a.ID, b.ID) })
	return list, nil
}

func (p *describedProducer) setWindow(w wire.ProducerWindow) {
	p.Idle, p.Batches = w.Idle.Milliseconds(), []describedBatch{}
	for _, b := range w.Batches {
		p.Batches = append(p.Batches, describedBatch{int32(b.First), int32(b.Last), int64(b.Base)})
	}
}

// producerRow has fixed widths that fit the longest producer ID, so rows can be printed as they
// arrive.
const producerRow = "%-9v  %-19v  %-5v  %-10v  %-9v  %s"

func printProducers(out io.Writer, list []describedProducer, asJSON bool) error {
	if asJSON {
		return PrintJSON(out, list...)
	}
	for _, p := range list {
		var batches []string
		for _, b := range p.Batches {
			if b.Offset < 0 {
				batches = append(batches, fmt.Sprintf("%d-%d duplicates", b.First, b.Last))
			} else {
				batches = append(batches, fmt.Sprintf("%d-%d @ %d", b.First, b.Last, b.Offset))
			}
		}
		idle := (time.Duration(p.Idle) * time.Millisecond).Truncate(time.Second)
		if err := escape.Linef(out, producerRow, p.Partition, p.ID, p.Epoch, p.Next, idle, strings.Join(batches, ", ")); err != nil {
			return err
		}
	}
	return nil
}
