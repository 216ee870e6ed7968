package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/stats"
)

// written returns the number of records acknowledged to the raw producers and franz-go.
func (c *chaosTest) written() int64 {
	n := c.pool.Records.Load()
	for _, p := range c.clients {
		if p.Title == clients.Franz {
			n += p.Acknowledged.Load()
		}
	}
	return n
}

// finish runs after the load has stopped. It checks that the cluster has recovered and every node
// serves requests, and reads all partitions back.
func (c *chaosTest) finish(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() { c.routes.run(ctx) })
	defer polling.Wait()
	defer cancel()
	delay.Sleep(ctx, quietPeriod)
	since := time.Now()
	for !c.routes.settled(since) && ctx.Err() == nil {
		if time.Since(since) > c.Timeout {
			c.Violate("cluster has not recovered at the end: %s", c.routes.why())
			break
		}
		delay.Sleep(ctx, pollInterval)
	}
	for node := range c.nodes.Nodes() {
		if _, _, err := c.requestID(ctx, node); err != nil {
			c.Violate("node %d issues no producer ID at the end: %v", node+1, err)
		}
	}
	if err := c.ReadBackAll(ctx, c.dialLeader); err != nil {
		return err
	}
	for _, k := range c.keyed {
		k.readBack(ctx)
	}
	if c.spread != nil {
		return c.spread.readBack(ctx)
	}
	return nil
}

// verify reads everything back, stops all nodes gracefully, compares their logs and checks the
// histories.
func (c *chaosTest) verify(ctx context.Context) error {
	c.consumer.Report()
	if err := c.finish(ctx); err != nil {
		return err
	}
	if c.cfg.kafka {
		return c.kafkaReport()
	}
	replicas := "the replicas were not compared"
	if err := c.InTime(ctx, c.brokers.Terminate); err != nil {
		c.Violate("%v", err)
	} else if batches, equal, err := c.compareReplicas(ctx); err != nil {
		c.Violate("%v", err)
	} else if replicas = "the replicas differ"; equal {
		replicas = fmt.Sprintf("%d batches on each replica, all equal", batches)
	}
	c.report(replicas)
	if c.security != nil {
		c.reportSecurity()
	}
	sum := c.Check()
	if c.cfg.keys {
		sum = harness.Plus(sum, c.checkKeyed())
	}
	if c.spread != nil {
		sum = harness.Plus(sum, c.spread.check())
	}
	c.Report(sum)
	if !c.cfg.checkTiming || c.cfg.nodes < 3 { // with fewer nodes, losing one loses the majority
		return nil
	}
	return c.outages.checkLimits(c.cfg.p99, c.cfg.worst)
}

// report prints the measurements, ending with the result of the replica comparison.
func (c *chaosTest) report(replicas string) {
	fmt.Fprint(c.Out, c.outages)
	fmt.Fprintln(c.Out, c.elections)
	shutdownTimes := slices.Sorted(slices.Values(c.shutdownTimes))
	if len(shutdownTimes) > 0 {
		fmt.Fprintf(c.Out, "SIGTERM to exit: median %v, max %v\n", rounded(stats.Percentile(shutdownTimes, 50)), rounded(shutdownTimes[len(shutdownTimes)-1]))
	}
	for _, p := range c.clients {
		fmt.Fprintf(c.Out, "%s: %d records acknowledged\n", p.Title, p.Acknowledged.Load())
	}
	if k := c.compacted; k != nil && k.removed != math.MaxInt {
		fmt.Fprintf(c.Out, "%s: %d records acknowledged, at least %d removed from each replica\n", compactedTopic, k.model.End(), k.removed)
	}
	fmt.Fprintf(c.Out, "records stored: %d; while healthy: %v, while a node was down, frozen or partitioned: %v\n",
		c.written(), c.phases.healthy, c.phases.degraded)
	fmt.Fprintf(c.Out, "faults: %v; batches %d, resent %d, retriable errors %d, rejected and abandoned %d, gaps after a failed batch %d, "+
		"producer IDs %d; %s\n", c.faults, c.pool.Batches.Load(), c.pool.Resent.Load(),
		c.pool.Retriable.Load(), c.pool.Abandoned.Load(), c.pool.Gaps.Load(), c.pool.IDs(), replicas)
}
