package main

import (
	"context"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// verify restarts the broker gracefully, reads the log back, checks it and prints the results.
func (c *chaosTest) verify(ctx context.Context) error {
	c.consumer.Report()
	stop := c.Terminate(chaos.All(chaos.OnceMQ{Cluster: c.node}), c.Timeout).Begin

	// The last retries come first, so that the log shows any duplicate that they cause.
	if err := chaos.Steps(ctx, stop, c.startReady, c.fault.confirm, c.readBack); err != nil {
		return err
	}

	c.fault.report()
	if p := c.pool; p != nil {
		fmt.Fprintf(c.Out, "raw producers: batches %d, records %d, resent %d, retriable errors %d, "+
			"retries after expiry %d, producer IDs %d\n",
			p.Batches.Load(), p.Records.Load(), p.Resent.Load(), p.Retriable.Load(), p.Late.Load(), p.IDs())
	}

	median, longest := c.startups()
	fmt.Fprintf(c.Out, "startup time p50 %v max %v\n", rounded(median), rounded(longest))
	c.Report(c.Check())
	return nil
}

// inconclusive fails a run in which a fault has lacked an effect, unless a violation has ended the
// faults early.
func (c *chaosTest) inconclusive(format string, args ...any) {
	if c.Err() == nil {
		c.Fail("inconclusive: "+format, args...)
	}
}

func rounded(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }
