package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// verify checks the histories and the data directories. The producers must have stopped.
func (c *lifecycle) verify(ctx context.Context) (string, error) {
	if c.Err() == nil {
		if err := c.awaitGroups(ctx); err != nil {
			return "", err
		}
	}
	c.closeGroups()

	if _, err := c.settled(ctx); err != nil {
		return "", err
	}
	ends, err := c.endOffsets(ctx, c.brokers())
	if err != nil {
		return "", err
	}
	if err := c.readBack(ctx, c.members...); err != nil {
		return "", err
	}
	// A record that only a consumer group or the backup has would hide its loss from the checker,
	// but not from this comparison.
	redelivered := 0
	for _, g := range c.groups {
		if g.next != ends {
			c.Violate("group %s has consumed up to offsets %v, but the logs end at %v", g.name, g.next, ends)
		}
		for i, p := range c.Partitions {
			p.History.Read(history.Read{End: g.next[i], Records: g.records[i]})
		}
		redelivered += g.redelivered
	}
	result := c.Check()
	if !result.OK() || result.Unknown > 0 {
		c.Violate("%d records without an outcome; %v", result.Unknown, result)
	}
	if c.keys != nil {
		summary, err := c.keys.check(ctx)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(c.Out, "%s: %s\n", keyTopic, summary)
	}
	if err := c.checkReplicas(ctx, ends); err != nil {
		return "", err
	}
	return fmt.Sprintf("%d records: %d lost, %d duplicated, %d reordered; %d groups read each, and %d again after a rebalance",
		result.Records, result.Lost, result.Duplicate, result.Reordered, len(c.groups), redelivered), nil
}

// readBack adds each partition's log to its history, from whichever of the nodes leads it.
func (c *lifecycle) readBack(ctx context.Context, nodes ...int) error {
	turn := 0
	return c.ReadBackAll(ctx, func(int) harness.Dialer {
		turn++
		return harness.To(c.nodes.Addr(nodes[turn%len(nodes)]), requestTimeout)
	})
}

// checkReplicas stops the nodes, and checks that each partition has three intact, complete copies.
func (c *lifecycle) checkReplicas(ctx context.Context, ends offsets) error {
	var copies [partitions]int
	for _, node := range slices.Clone(c.members) {
		if err := c.stop(ctx, node); err != nil {
			return err
		}
		replicas, err := c.CheckData(ctx, c.nodes.Config(node).Data)
		if err != nil {
			return err
		}
		for _, p := range replicas {
			if p.Topic == topic && p.End == ends[p.Partition] {
				copies[p.Partition]++
			}
		}
	}
	if slices.ContainsFunc(copies[:], func(n int) bool { return n != founders }) {
		c.Violate("complete copies of each partition: %v, want %d", copies, founders)
	}
	return nil
}
