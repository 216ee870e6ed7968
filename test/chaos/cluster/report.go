package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// written is how many records were acknowledged to the producers of our own and to franz-go.
func (c *chaosTest) written() int64 {
	n := c.pool.Records.Load()
	for _, f := range c.franz {
		n += f.stored.Load()
	}
	return n
}

// finish demands, when nobody writes any more, that the cluster is whole and that each node serves, and reads everything
// back.
func (c *chaosTest) finish(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() { c.routes.run(ctx) })
	defer polling.Wait()
	defer cancel()
	c.sleep(ctx, quietPeriod)
	since := time.Now()
	for !c.routes.settled(since) && ctx.Err() == nil {
		if time.Since(since) > c.settleTimeout {
			c.Violate("at the end the cluster is not whole: %s", c.routes.why())
			break
		}
		c.sleep(ctx, pollInterval)
	}
	for node := range c.nodes.Nodes() {
		if _, _, err := c.requestID(ctx, node); err != nil {
			c.Violate("at the end node %d gives no producer id: %v", node+1, err)
		}
	}
	for i, p := range c.Partitions {
		if err := c.withRetries(ctx, i, func(conn *rawclient.Client) error { return c.ReadBackOne(conn, p) }); err != nil {
			return fmt.Errorf("read %v back: %w", p, err)
		}
	}
	return nil
}

// patiently gives work as many connections to the leader of a partition as it needs.
func (c *chaosTest) withRetries(ctx context.Context, partition int, work func(*rawclient.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, c.settleTimeout)
	defer cancel()
	for {
		conn, closeConn, err := c.dialLeader(ctx, partition)
		if err == nil {
			err = work(conn)
			closeConn()
		}
		if err == nil || ctx.Err() != nil {
			return err
		}
		c.Backoff(ctx)
	}
}

// verdict reads everything back, stops all nodes in good order, compares their logs and judges what was read.
func (c *chaosTest) verify(ctx context.Context) error {
	if err := c.finish(ctx); err != nil {
		return err
	}
	within, cancel := context.WithTimeout(ctx, c.settleTimeout)
	defer cancel()
	if c.cfg.kafka {
		return c.kafkaReport()
	}
	batches := 0
	if err := c.nodes.(oncemq).Terminate(within); err != nil {
		c.Violate("%v", err)
	} else if batches, err = c.compareReplicas(ctx); err != nil {
		return err
	}
	c.report(fmt.Sprintf("%d batches on each replica, all equal", batches))
	sum := c.Check()
	fmt.Fprintln(c.Out, sum)
	if !sum.OK() {
		return errors.New("the log is not what was sent")
	}
	if !c.cfg.checkTiming {
		return nil
	}
	if c.cfg.nodes < 3 { // without one of them there is no majority
		return nil
	}
	return c.outages.checkLimits(c.cfg.p99, c.cfg.worst)
}

// report prints what was measured, and at its end what is known of the replicas.
func (c *chaosTest) report(replicas string) {
	fmt.Fprint(c.Out, c.outages)
	shutdownTimes := slices.Sorted(slices.Values(c.shutdownTimes))
	if len(shutdownTimes) > 0 {
		fmt.Fprintf(c.Out, "SIGTERM to the end: median %v, longest %v\n", rounded(percentile(shutdownTimes, 50)), rounded(shutdownTimes[len(shutdownTimes)-1]))
	}
	for _, f := range c.externals {
		fmt.Fprintf(c.Out, "%s was answered %d records\n", f.title, len(f.sent)-f.unacked)
	}
	var times string
	for _, k := range c.cfg.faults {
		times += fmt.Sprintf(", %s %d", k, c.injected[k])
	}
	fmt.Fprintf(c.Out, "records stored: %d; a second while all was whole: %v, while a node was down, frozen or cut off: %v\n",
		c.written(), c.phases.healthy, c.phases.degraded)
	fmt.Fprintf(c.Out, "seed %d%s; batches %d, sent again %d, retriable answers %d, refused and given up %d, out of order behind one %d, "+
		"producer ids %d; %s\n", c.cfg.seed, times, c.pool.Batches.Load(), c.pool.Resent.Load(),
		c.pool.Retriable.Load(), c.pool.Abandoned.Load(), c.pool.Gaps.Load(), c.pool.IDs(), replicas)
}
