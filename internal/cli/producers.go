package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// ProducersOptions configures Producers.
type ProducersOptions struct {
	Brokers   Brokers
	Topic     string
	Partition int32 // or AnyPartition for all
	JSON      bool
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
	var missing adminclient.Failures
	for p, r := range c.Leaders(env.Now, detail).Producers(ctx, adminclient.PartitionsOf(o.Topic, chosen)) {
		if ctx.Err() != nil {
			return errors.Join(ErrInterrupted, out.Flush())
		}
		missing.Add(r.Err, "describe producers of %v", p)
		if err := printProducers(out, r.Value, o.JSON); err != nil {
			return err
		}
	}
	return errors.Join(out.Flush(), missing.Err())
}

// producerRow has fixed widths that fit the longest producer ID, so rows can be printed as they
// arrive.
const producerRow = "%-9v  %-19v  %-5v  %-10v  %-9v  %s"

func printProducers(out io.Writer, list []adminclient.Producer, asJSON bool) error {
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
