package main

import (
	"context"
	"fmt"
	"os/exec"
	"slices"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// prepare builds and starts the nodes and creates two topics: one with the default
// min.insync.replicas and one with 2. retry-storm adds stuckTopic, and compactedTopic comes last.
func (c *chaosTest) prepare(ctx context.Context, dir string) (err error) {
	fmt.Fprintf(c.Out, "cluster test: seed %d, %d nodes, 2 topics of %d partitions, %d producers, faults %v for %v, data in %s\n",
		c.cfg.seed, c.cfg.nodes, c.cfg.partitions, c.cfg.producers, c.cfg.faults, c.cfg.duration, c.Data)
	if err := c.prepareClients(ctx, dir); err != nil {
		return err
	}
	if c.cfg.kafka {
		err = c.startKafka(ctx, dir)
	} else {
		err = c.startNodes(ctx, dir)
	}
	if err != nil {
		return err
	}
	waitCtx, cancel := context.WithTimeout(ctx, c.settleTimeout)
	defer cancel()
	took, err := c.nodes.AwaitReady(waitCtx)
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Out, "cluster bootstrapped and ready after %v, at %v\n", rounded(took), c.nodes.Addrs())
	if c.cfg.diskFaults() {
		if _, err := c.cluster().Disks[0].Stats(); err != nil {
			return fmt.Errorf("disk faults need the faultbroker binary: %w", err)
		}
	}
	if c.security != nil {
		if err := c.createUsers(waitCtx); err != nil {
			return err
		}
	}
	return c.createTopics(waitCtx)
}

// prepareClients finds or builds the clients that run as child processes.
func (c *chaosTest) prepareClients(ctx context.Context, dir string) (err error) {
	if slices.Contains(c.cfg.clients, "kcat") {
		if c.kcat, err = exec.LookPath("kcat"); err != nil {
			return fmt.Errorf("%w: install it or exclude it with --clients", err)
		}
	}
	for i, title := range []string{"sarama", "java"} {
		if !slices.Contains(c.cfg.clients, title) {
			continue
		}
		f := &externalClient{c: c, title: title, name: int32(externalName + i)}
		if f.command, err = programs[title](ctx, dir); err != nil {
			return fmt.Errorf("%w; exclude the client with --clients", err)
		}
		c.externals = append(c.externals, f)
	}
	return nil
}

// startNodes builds and starts the nodes.
func (c *chaosTest) startNodes(ctx context.Context, dir string) (err error) {
	if c.cfg.diskFaults() && c.cfg.binary == "" {
		c.Binary, err = brokerproc.BuildWithDiskFaults(ctx, dir)
	} else {
		c.Binary, err = runner.Binary(ctx, c.cfg.binary, dir)
	}
	if err != nil {
		return err
	}
	var args []string
	if c.cfg.secure {
		if args, err = c.prepareSecurity(ctx, dir); err != nil {
			return err
		}
	}
	if c.cfg.keys { // for segment.ms
		args = append(args, "--set", "log.retention.check.interval.ms=1000")
	}
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{
		Binary: c.Binary, Dir: c.Data, Nodes: c.cfg.nodes, Links: c.cfg.nodes > 1, DiskFaults: c.cfg.diskFaults(), Args: args,
		Set: []string{
			"log.segment.bytes=1048576", "log.segment.entries=2000", "log.retention.ms=-1", "wal.bytes=1048576",
			"log.cleaner.backoff.ms=500",
			fmt.Sprint("disk.low.water.bytes=", lowWaterBytes), fmt.Sprint("disk.reserve.bytes=", reserveBytes),
		},
	})
	if err != nil {
		return err
	}
	if c.nodes = (oncemq{cluster}); cluster.Links != nil {
		c.links = cluster.Links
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
		if err := c.createTopic(ctx, i%c.cfg.nodes, fmt.Sprintf("cluster-%d", i), c.cfg.partitions, settings); err != nil {
			return err
		}
	}
	for i, p := range c.Partitions {
		p.Parse = parseValue
		c.probes = append(c.probes, newProbe(c, i))
	}
	for i := range c.cfg.producers {
		c.producers = append(c.producers, newProducer(c, int32(i)))
	}
	if slices.Contains(c.cfg.faults, retryStorm) {
		if err := c.createTopic(ctx, 0, stuckTopic, 1, map[string]string{"min.insync.replicas": "3"}); err != nil {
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

// createTopic creates a topic through a node and adds its partitions.
func (c *chaosTest) createTopic(ctx context.Context, node int, name string, partitions int, settings map[string]string) error {
	conn, closeConn, err := c.dialAs(ctx, node, appUser, c.settleTimeout)
	if err != nil {
		return err
	}
	defer closeConn()
	topic, err := conn.CreateReplicatedTopic(name, int32(partitions), int16(min(3, c.cfg.nodes)), settings)
	if err == nil {
		c.AddTopic(topic, partitions)
	}
	return err
}
