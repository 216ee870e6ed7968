//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// waitTimeout limits each wait for the brokers.
	waitTimeout  = 2 * time.Minute
	pollInterval = 50 * time.Millisecond
)

// settings make rolls, snapshots, key runs, compaction and checkpoints of the WAL frequent, so that
// faults interrupt them. Short locks make the members of the share group lose theirs.
var settings = []string{
	"log.segment.bytes=262144", "log.segment.entries=500", "wal.bytes=4194304",
	"log.cleaner.backoff.ms=500", "log.retention.check.interval.ms=1000", "log.erase.interval.ms=5000",
	"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
	"group.share.min.record.lock.duration.ms=1000",
}

// cluster is the nodes of one test, each with a disk of its own. Nodes are numbered from 0.
type cluster struct {
	*chaos.Run
	config
	name string
	kind fileSystem

	brokers *brokerproc.Cluster
	disks   []*disk
}

// run starts the nodes on new disks, and calls test. It removes all processes and mounts, and after a
// success also the images.
func (c *cluster) run(ctx context.Context, nodes int, test func(context.Context, *cluster) error) (err error) {
	c.brokers, err = c.NewCluster(ctx, brokerproc.ClusterConfig{Dir: c.name, Nodes: nodes, Set: settings})
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, c.brokers.Close())
		for _, d := range c.disks {
			err = errors.Join(err, d.unmount())
		}
		if err = cmp.Or(err, c.Err()); err != nil {
			err = fmt.Errorf("%s: %w", c.name, err)
		} else {
			err = os.RemoveAll(c.Path(c.name))
		}
	}()

	for node := range nodes {
		d, err := newDisk(ctx, c.Run, c.kind, c.brokers.Config(node).Data)
		c.disks = append(c.disks, d)
		if err != nil {
			return err
		}
		if err := c.start(node); err != nil {
			return err
		}
	}
	if err := c.awaitHealthy(ctx); err != nil {
		return err
	}
	return test(ctx, c)
}

// logf prints a line. Any goroutine may call it.
func (c *cluster) logf(format string, args ...any) { c.Logf(c.name+": "+format, args...) }

// data returns a node's data directory. The root of its disk also has the files of the test.
func (c *cluster) data(node int) string { return c.disks[node].path("data") }

func (c *cluster) start(node int) error {
	return c.brokers.StartWith(node, func(cfg *brokerproc.Config) { cfg.Data = c.data(node) })
}

// cutPower stops the nodes and their disks at once.
func (c *cluster) cutPower(nodes []int) error {
	// The signal comes first, because a node must not see its disk fail. The wait for the exit comes
	// last, because it would let the writes and syncs in progress complete.
	if err := chaos.Some(chaos.OnceMQ{Cluster: c.brokers}, nodes...).Signal(syscall.SIGKILL); err != nil {
		return err
	}
	for _, node := range nodes {
		if err := c.disks[node].cutPower(); err != nil {
			return err
		}
	}

	for _, node := range nodes {
		<-c.brokers.Node(node).Done()
	}
	return nil
}

// restorePower starts the nodes after cutPower, without waiting until they are ready.
func (c *cluster) restorePower(nodes []int) error {
	if err := chaos.WriteBootID(bootIDPath); err != nil {
		return err
	}
	for _, node := range nodes {
		if err := c.disks[node].restorePower(); err != nil {
			return err
		}
		if err := c.start(node); err != nil {
			return err
		}
	}
	return nil
}

// awaitHealthy waits until all nodes are ready and accept batches, and all replicas are in sync.
func (c *cluster) awaitHealthy(ctx context.Context) error {
	if err := c.AwaitReady(ctx, c.brokers); err != nil {
		return err
	}

	return c.Await(ctx, "healthy nodes", func(ctx context.Context) (err error) {
		for node := range c.disks {
			err = errors.Join(err, c.checkGauges(ctx, node, 0,
				"oncemq_disk_full", "oncemq_replicas_offline", "oncemq_replicas_corrupt", "oncemq_partitions_under_replicated"))
		}
		return err
	})
}

// checkGauges fails unless each of the named metrics of a node has the value want.
func (c *cluster) checkGauges(ctx context.Context, node int, want float64, names ...string) error {
	metrics, err := c.brokers.Node(node).Metrics(ctx)
	if err != nil {
		return err
	}
	for _, name := range names {
		if got, found := metrics.Sum(name); !found || got != want {
			return fmt.Errorf("node %d has %s %v (exported: %t), want %v", node+1, name, got, found, want)
		}
	}
	return nil
}

// stopAndCheck stops the nodes, and fails if any has had corruption. In a cluster, a repair would
// otherwise hide from the clients that a node has lost what it had synced.
func (c *cluster) stopAndCheck(ctx context.Context) error {
	if err := c.InTime(ctx, c.brokers.Terminate); err != nil {
		return err
	}

	for node := range c.disks {
		if _, err := c.CheckData(ctx, c.data(node)); err != nil {
			return err
		}

		name := c.brokers.Config(node).Data + ".log"
		log, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "corrupt") || strings.Contains(line, "commit index is past the end of the log") {
				return fmt.Errorf("%s has the line: %s", filepath.Base(name), line)
			}
		}
	}
	return nil
}

// createTopic creates a topic with one partition, which every node has.
func (c *cluster) createTopic(ctx context.Context, name string, configs map[string]string) (rawclient.Topic, error) {
	return c.dial().CreateTopic(ctx, name, 1, len(c.disks), configs)
}

func (c *cluster) dial() harness.Dialer { return harness.To(c.brokers.Addr(0), waitTimeout) }
