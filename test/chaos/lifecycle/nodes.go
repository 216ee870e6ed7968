package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	founders = 3
	// The nodes from founders up to restoredNode join. restoredNode serves the restored backup.
	restoredNode = 5
)

// start starts a node with its usual command and any further settings.
func (c *lifecycle) start(node int, binary string, settings ...string) error {
	if node != restoredNode {
		c.members = append(c.members, node)
	}
	return c.nodes.StartWith(node, func(cfg *brokerproc.Config) {
		cfg.Binary, cfg.Founders = binary, cfg.Founders[:founders]
		cfg.Set = append(settings, "log.segment.bytes=1048576", "disk.reserve.bytes=1048576",
			"offsets.topic.num.partitions=4", "group.initial.rebalance.delay.ms=0", fmt.Sprint("replica.catchup.rate=", c.cfg.catchUpMiB<<20))
		switch {
		case node == restoredNode:
			cfg.Founders, cfg.Peer = nil, ""
		case node >= founders:
			cfg.Founders, cfg.Join = nil, cfg.Founders
		}
	})
}

// release allows a node to exit.
func (c *lifecycle) release(node int) {
	c.nodes.Node(node).ExpectExit()
	c.members = slices.DeleteFunc(slices.Clone(c.members), func(n int) bool { return n == node })
}

// stop sends SIGTERM to a node, which must exit with 0.
func (c *lifecycle) stop(ctx context.Context, node int) error {
	c.release(node)
	return c.nodes.Node(node).Stop(ctx)
}

func (c *lifecycle) awaitReady(ctx context.Context, nodes ...int) error {
	for _, node := range nodes {
		if _, err := c.nodes.Node(node).AwaitReady(ctx); err != nil {
			return fmt.Errorf("node %d: %w", node+1, err)
		}
	}
	return nil
}

// rollingRestart restarts each node with a binary, once the one before is in sync again.
func (c *lifecycle) rollingRestart(ctx context.Context, binary string, settings ...string) error {
	for _, node := range slices.Sorted(slices.Values(c.members)) {
		if err := c.stop(ctx, node); err != nil {
			return err
		}
		if err := c.start(node, binary, settings...); err != nil {
			return err
		}
		if err := c.awaitReady(ctx, node); err != nil {
			return err
		}
		if _, err := c.settled(ctx); err != nil {
			return err
		}
	}
	return nil
}

// brokers returns the Kafka addresses of the nodes that must be running, the latest to start first.
func (c *lifecycle) brokers() string {
	var addrs []string
	for _, node := range slices.Backward(c.members) {
		addrs = append(addrs, c.nodes.Addr(node))
	}
	return strings.Join(addrs, ",")
}

// admin runs a command of this build that talks to the cluster.
func (c *lifecycle) admin(ctx context.Context, args ...string) error {
	return c.Oncemq(ctx, append(args, "-b", c.brokers())...)
}

// settled returns the cluster's status once it is safe to stop a node.
func (c *lifecycle) settled(ctx context.Context) (adminapi.Status, error) {
	return chaos.Object[adminapi.Status](ctx, c.Run, "cluster", "status", "--wait", "-b", c.brokers())
}

// statusOf returns a node's entry. Nodes that join at once get their IDs in any order.
func (c *lifecycle) statusOf(s adminapi.Status, node int) adminapi.Node {
	for _, n := range s.Nodes {
		if n.PeerAddress == c.nodes.Config(node).Peer {
			return n
		}
	}
	return adminapi.Node{}
}

// offsets holds an offset for each partition of the topic.
type offsets [partitions]batch.Offset

func (o offsets) sum() (sum batch.Offset) {
	for _, offset := range o {
		sum += offset
	}
	return sum
}

// endOffsets returns the topic's end offsets in the cluster of the given brokers.
func (c *lifecycle) endOffsets(ctx context.Context, brokers string) (ends offsets, err error) {
	err = c.Await(ctx, "the end offsets", func(ctx context.Context) error {
		described, err := chaos.Object[struct {
			Partitions []struct {
				Partition int
				End       *batch.Offset `json:"end_offset"`
			}
		}](ctx, c.Run, "topic", "describe", topic, "-b", brokers)
		if err != nil {
			return err
		}
		for _, p := range described.Partitions {
			if p.End == nil {
				return fmt.Errorf("%s/%d has no end offset", topic, p.Partition)
			}
			ends[p.Partition] = *p.End
		}
		return nil
	})
	return ends, err
}

// metric returns the sum of a metric's series on a node.
func (c *lifecycle) metric(ctx context.Context, node int, name string) (float64, error) {
	metrics, err := c.nodes.Node(node).Metrics(ctx)
	if err != nil {
		return 0, err
	}
	sum, found := metrics.Sum(name)
	if !found {
		return 0, fmt.Errorf("node %d has no metric %s", node+1, name)
	}
	return sum, nil
}
