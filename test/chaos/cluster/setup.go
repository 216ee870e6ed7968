package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// prepare builds and starts the nodes and creates two topics: one with the default
// min.insync.replicas and one with 2. retry-storm adds stuckTopic, and compactedTopic comes last.
func (c *chaosTest) prepare(ctx context.Context) error {
	c.Logf("%d nodes, 2 topics of %d partitions, %d producers, faults %v for %v", c.cfg.nodes, c.cfg.partitions, c.cfg.producers, c.cfg.faults, c.cfg.duration)
	if c.cfg.kafka {
		return chaos.Steps(ctx, c.prepareClients, c.startKafka, c.createTopics)
	}
	return chaos.Steps(ctx, c.prepareClients, c.startNodes, c.createTopics)
}

// startNodes builds and starts the nodes.
func (c *chaosTest) startNodes(ctx context.Context) (err error) {
	if err := c.BuildFor(ctx, c.cfg.diskFaults()); err != nil {
		return err
	}
	var args []string
	if c.cfg.secure {
		if args, err = c.prepareSecurity(ctx); err != nil {
			return err
		}
	}
	if c.cfg.keys { // for segment.ms
		args = append(args, "--set", "log.retention.check.interval.ms=1000")
	}
	c.brokers, err = c.StartCluster(ctx, brokerproc.ClusterConfig{
		Nodes: c.cfg.nodes, Links: c.cfg.nodes > 1, DiskFaults: c.cfg.diskFaults(), Args: args,
		Set: []string{
			"log.segment.bytes=1048576", "log.segment.entries=2000", "log.retention.ms=-1", "wal.bytes=1048576",
			"log.cleaner.backoff.ms=500",
			fmt.Sprint("disk.low.water.bytes=", lowWaterBytes), fmt.Sprint("disk.reserve.bytes=", reserveBytes),
		},
	})
	if err != nil {
		return err
	}
	if c.nodes = (chaos.OnceMQ{Cluster: c.brokers}); c.brokers.Links != nil {
		c.links = c.brokers.Links
	}
	c.Logf("cluster bootstrapped and ready at %v", c.nodes.Addrs())

	if c.cfg.diskFaults() {
		if _, err := c.brokers.Disks[0].Stats(); err != nil {
			return fmt.Errorf("disk faults need the faultbroker binary: %w", err)
		}
	}
	if c.cfg.secure {
		return c.createUsers(ctx)
	}
	return nil
}

func (c *chaosTest) createTopics(ctx context.Context) error {
	for i, settings := range []map[string]string{nil, {"min.insync.replicas": fmt.Sprint(min(2, c.cfg.nodes))}} {
		if c.cfg.nodes == 1 {
			settings = nil
		}
		if c.cfg.kafka { // with Kafka's default of 1, acknowledged records may be lost
			settings = map[string]string{"min.insync.replicas": fmt.Sprint(min(2, c.cfg.nodes))}
		}
		if err := c.addTopic(ctx, i%c.cfg.nodes, fmt.Sprintf("cluster-%d", i), c.cfg.partitions, settings); err != nil {
			return err
		}
	}
	for i := range c.Partitions {
		c.probes = append(c.probes, newProbe(c, i))
	}
	for i := range c.cfg.producers {
		c.producers = append(c.producers, newProducer(c, int32(i)))
	}
	if slices.Contains(c.cfg.faults, retryStorm) {
		if err := c.addTopic(ctx, 0, stuckTopic, 1, map[string]string{"min.insync.replicas": "3"}); err != nil {
			return err
		}
	}
	if c.routes = newRoutes(c); c.cfg.kafka {
		return nil
	}
	if c.cfg.keys {
		if err := c.createKeyed(ctx); err != nil {
			return err
		}
	}
	if c.cfg.spreadKeys != "" {
		if err := c.createSpread(ctx); err != nil {
			return err
		}
	}
	return c.createCompacted(ctx)
}

// createTopic creates a topic through a node.
func (c *chaosTest) createTopic(ctx context.Context, node int, name string, partitions int, settings map[string]string) (rawclient.Topic, error) {
	return c.dialAs(node, appUser, c.Timeout).CreateTopic(ctx, name, partitions, min(3, c.cfg.nodes), settings)
}

// addTopic is createTopic for a topic whose partitions have histories.
func (c *chaosTest) addTopic(ctx context.Context, node int, name string, partitions int, settings map[string]string) error {
	topic, err := c.createTopic(ctx, node, name, partitions, settings)
	c.AddTopic(topic, partitions)
	return err
}
