package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// progress prints the line of one kill.
func (c *chaosTest) progress(when killPoint, after time.Duration) {
	last := c.startupTimes[len(c.startupTimes)-1]
	fmt.Fprintf(c.Out, "kill %d/%d %s, after %v: %d batches acknowledged, %d sent again, last start ready in %v\n",
		c.killed, c.cfg.kills, when, after.Round(time.Millisecond/10), c.pool.Batches.Load(), c.pool.Resent.Load(),
		last.Round(time.Millisecond/10))
}

// verdict stops the broker in good order, starts it once more, has every producer confirm its last batches a last
// time, reads everything back and judges it.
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
			return fmt.Errorf("confirm the last batches of producer %d: %w", p.Name(), err)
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
	fmt.Fprintf(c.Out, "kills %d (%d while it started), restart to ready p50 %v max %v, batches %d, records %d, sent again %d, "+
		"retriable answers %d, too late to judge %d, producer ids %d, producers of one batch %d, deletions of records %d, of topics %d, "+
		"seed %d\n", c.killed, c.early, times.median.Round(time.Millisecond/10), times.max.Round(time.Millisecond/10),
		c.pool.Batches.Load(), c.pool.Records.Load(), c.pool.Resent.Load(), c.pool.Retriable.Load(), c.pool.Late.Load(),
		c.pool.IDs(), c.stats.oneShots.Load(), c.stats.trims.Load(), c.stats.topics.Load(), c.cfg.seed)
	fmt.Fprintln(c.Out, sum)
	if c.disk != nil {
		fmt.Fprintf(c.Out, "the disk was full %d times, %d batches were refused for that\n", c.disk.filled, c.stats.outOfSpace.Load())
		if c.disk.filled == 0 || c.stats.outOfSpace.Load() == 0 {
			return errors.New("nothing was proved: no batch came when the disk was full")
		}
	}
	if !sum.OK() {
		return errors.New("the log is not what was sent")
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

// patiently gives work as many connections as it needs.
func (c *chaosTest) withRetries(ctx context.Context, work func(*rawclient.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	last := errors.New("the broker cannot be reached")
	c.reconnect(ctx, nil, func(_ context.Context, conn *rawclient.Client, _ <-chan struct{}) error {
		if last = work(conn); c.Err() != nil {
			last = nil // broken tells the rest
		}
		return last
	})
	return last
}

type readyTimes struct{ min, median, max time.Duration }

// readyTimes sums up how long the restarts took.
func (c *chaosTest) readyTimes() readyTimes {
	if len(c.startupTimes) == 0 {
		return readyTimes{}
	}
	sorted := slices.Sorted(slices.Values(c.startupTimes))
	return readyTimes{min: sorted[0], median: sorted[len(sorted)/2], max: sorted[len(sorted)-1]}
}
