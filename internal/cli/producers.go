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

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// ProducersOptions configures Producers.
type ProducersOptions struct {
	Brokers   []string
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
	Offset int64 `json:"offset"` // base offset
}

// Producers prints the producer state that each partition's leader holds. A failure does not stop
// the other partitions and is returned at the end.
func Producers(ctx context.Context, env Env, o ProducersOptions) error {
	c, err := connect(ctx, o.Brokers, env.reporter(), kgo.ClientID("oncemq"))
	if err != nil {
		return err
	}
	defer c.close()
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
		_, _ = fmt.Fprintf(out, producerRow, "PARTITION", "PRODUCER ID", "EPOCH", "NEXT", "IDLE", "BATCHES (SEQUENCES @ OFFSET)")
	}
	var failures []error
	for _, partition := range chosen {
		// Request one partition at a time, because each may have 100,000 producers.
		producers, err := withRetry(ctx, func(ctx context.Context) ([]describedProducer, error) {
			return c.producers(ctx, o.Topic, partition, env.Now())
		})
		if errors.Is(err, context.Canceled) {
			return errors.Join(ErrInterrupted, out.Flush())
		}
		if err != nil {
			failures = append(failures, fmt.Errorf("describe producers of %s/%d: %w", o.Topic, partition, err))
			continue
		}
		if err := printProducers(out, producers, o.JSON); err != nil {
			return err
		}
	}
	return errors.Join(out.Flush(), errors.Join(failures...))
}

// producers sends DescribeProducers to a partition's leader.
func (c *connection) producers(ctx context.Context, topic string, partition int32, now time.Time) ([]describedProducer, error) {
	detail, err := c.lookupTopic(ctx, topic)
	if err != nil {
		return nil, err
	}
	leader := detail.Partitions[partition].Leader
	if leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: []int32{partition}}}
	wire.RequestProducerWindows(req)
	response, err := req.RequestWith(ctx, c.client.Broker(int(leader)))
	if err != nil {
		return nil, err
	}
	if len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return nil, errMissingResult
	}
	row := &response.Topics[0].Partitions[0]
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
			Topic: topic, Partition: partition, ID: p.ProducerID, Epoch: p.ProducerEpoch, Next: (p.LastSequence + 1) & math.MaxInt32,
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
const producerRow = "%-9v  %-19v  %-5v  %-10v  %-9v  %s\n"

func printProducers(out io.Writer, list []describedProducer, asJSON bool) error {
	if asJSON {
		return PrintJSON(out, list...)
	}
	for _, p := range list {
		var batches []string
		for _, b := range p.Batches {
			batches = append(batches, fmt.Sprintf("%d-%d @ %d", b.First, b.Last, b.Offset))
		}
		idle := (time.Duration(p.Idle) * time.Millisecond).Truncate(time.Second)
		if _, err := fmt.Fprintf(out, producerRow, p.Partition, p.ID, p.Epoch, p.Next, idle, strings.Join(batches, ", ")); err != nil {
			return err
		}
	}
	return nil
}
