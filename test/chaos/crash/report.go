package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// progress prints one line per kill.
func (c *chaosTest) progress(when killPoint, after time.Duration) {
	last := c.startupTimes[len(c.startupTimes)-1]
	fmt.Fprintf(c.Out, "kill %d/%d %s, after %v: %d batches acknowledged, %d resent, last startup %v\n",
		c.killed, c.cfg.kills, when, after.Round(time.Millisecond/10), c.pool.Batches.Load(), c.pool.Resent.Load(),
		last.Round(time.Millisecond/10))
}

// verify restarts the broker gracefully, has every producer confirm its recent batches once more,
// and reads back and checks the log.
func (c *chaosTest) verify(ctx context.Context) error {
	if err := c.restart(ctx); err != nil {
		return err
	}
	for _, p := range c.producers {
		confirm := func(conn *rawclient.Client) error {
			if _, _, err := c.pool.InitProducerID(conn); err != nil {
				return err
			}
			return p.Confirm(conn)
		}
		if err := c.withRetries(ctx, confirm); err != nil {
			return fmt.Errorf("confirm recent batches of producer %d: %w", p.Name(), err)
		}
	}
	for _, t := range c.churns {
		if err := c.withRetries(ctx, t.check); err != nil {
			return fmt.Errorf("check %s: %w", t.topic.Name, err)
		}
	}
	if err := c.ReadBack(ctx); err != nil {
		return err
	}
	sum := c.Check()
	times := c.readyTimes()
	fmt.Fprintf(c.Out, "kills %d (%d during startup), startup time p50 %v max %v, batches %d, records %d, resent %d, "+
		"retriable errors %d, retries after expiry %d, producer IDs %d, flood batches %d, record deletions %d, topic deletions %d, "+
		"seed %d\n", c.killed, c.early, times.median.Round(time.Millisecond/10), times.max.Round(time.Millisecond/10),
		c.pool.Batches.Load(), c.pool.Records.Load(), c.pool.Resent.Load(), c.pool.Retriable.Load(), c.pool.Late.Load(),
		c.pool.IDs(), c.stats.oneShots.Load(), c.stats.trims.Load(), c.stats.topics.Load(), c.cfg.seed)
	fmt.Fprintln(c.Out, sum)
	if c.disk != nil {
		fmt.Fprintf(c.Out, "disk filled %d times, %d batches rejected as out of space\n", c.disk.filled, c.stats.outOfSpace.Load())
		if c.disk.filled == 0 || c.stats.outOfSpace.Load() == 0 {
			return errors.New("inconclusive: no batch arrived while the disk was full")
		}
	}
	if !sum.OK() {
		return errors.New("history check failed")
	}
	return nil
}

func (c *chaosTest) restart(ctx context.Context) error {
	if err := c.Stop(ctx); err != nil {
		return err
	}
	if err := c.start(); err != nil {
		return err
	}
	return c.awaitReady(ctx)
}

// withRetries calls work with new connections until it succeeds or catchUpTimeout passes.
func (c *chaosTest) withRetries(ctx context.Context, work func(*rawclient.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	last := errors.New("broker unreachable")
	c.reconnect(ctx, nil, func(_ context.Context, conn *rawclient.Client, _ <-chan struct{}) error {
		if last = work(conn); c.Err() != nil {
			last = nil // Harness.Run reports the violation
		}
		return last
	})
	return last
}

type readyTimes struct{ min, median, max time.Duration }

// readyTimes summarizes the startup times.
func (c *chaosTest) readyTimes() readyTimes {
	if len(c.startupTimes) == 0 {
		return readyTimes{}
	}
	sorted := slices.Sorted(slices.Values(c.startupTimes))
	return readyTimes{min: sorted[0], median: sorted[len(sorted)/2], max: sorted[len(sorted)-1]}
}
