//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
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
	"log.cleaner.backoff.ms=500", "log.erase.interval.ms=5000",
	"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=3",
	"group.share.min.record.lock.duration.ms=1000",
}

// cluster is the nodes of one test, each with a disk of its own. Nodes are numbered from 0.
type cluster struct {
	config
	name, dir string
	kind      fileSystem
	out       io.Writer

	began   time.Time
	brokers *brokerproc.Cluster
	disks   []*disk
}

// run starts the nodes on new disks, calls test, and removes all processes and mounts.
func (c *cluster) run(ctx context.Context, nodes int, test func(context.Context, *cluster) error) (err error) {
	c.began = time.Now()
	c.brokers, err = brokerproc.NewCluster(brokerproc.ClusterConfig{Binary: c.binary, Dir: c.dir, Nodes: nodes, Set: settings})
	if err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, c.brokers.Close())
		for _, d := range c.disks {
			err = errors.Join(err, d.unmount())
		}
	}()

	for node := range nodes {
		d, err := newDisk(ctx, c.kind, c.brokers.Config(node).Data)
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
func (c *cluster) logf(format string, args ...any) {
	fmt.Fprintf(c.out, "%s %5.1f s: %s\n", c.name, time.Since(c.began).Seconds(), fmt.Sprintf(format, args...))
}

// data returns a node's data directory. The root of its disk also has the files of the test.
func (c *cluster) data(node int) string { return c.disks[node].path("data") }

func (c *cluster) start(node int) error {
	return c.brokers.StartWith(node, func(cfg *brokerproc.Config) { cfg.Data = c.data(node) })
}

// cutPower stops the nodes and their disks at once.
func (c *cluster) cutPower(nodes []int) error {
	// The signal comes first, because a node must not see its disk fail. The wait for the exit comes
	// last, because it would let the writes and syncs in progress complete.
	for _, node := range nodes {
		if err := c.brokers.Node(node).Signal(syscall.SIGKILL); err != nil {
			return errors.Join(err, c.checkRunning())
		}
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
	if err := newBootID(); err != nil {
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
	ready, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if _, err := c.brokers.AwaitReady(ready); err != nil {
		return err
	}

	return c.await(ctx, "wait for healthy nodes", func() (err error) {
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

// checkRunning fails if a node has exited.
func (c *cluster) checkRunning() error {
	for node := range c.disks {
		if b := c.brokers.Node(node); b.Exited() {
			return fmt.Errorf("node %d has exited:\n%s", node+1, b.Output())
		}
	}
	return nil
}

// stopAndCheck stops the nodes, and fails if any has had corruption. In a cluster, a repair would
// otherwise hide from the clients that a node has lost what it had synced.
func (c *cluster) stopAndCheck(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if err := c.brokers.Terminate(ctx); err != nil {
		return err
	}

	for node := range c.disks {
		if out, err := exec.CommandContext(ctx, c.binary, "check-data", c.data(node)).CombinedOutput(); err != nil {
			return fmt.Errorf("check-data of node %d: %w\n%s", node+1, err, out)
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

// await is like the function await, but fails at once if a node exits.
func (c *cluster) await(ctx context.Context, what string, attempt func() error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	return await(ctx, what, func() error {
		if err := c.checkRunning(); err != nil {
			cancel(err)
			return errors.New("a node is down")
		}
		return attempt()
	})
}

// await repeats attempt until it succeeds, for at most waitTimeout.
func await(ctx context.Context, what string, attempt func() error) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		err := attempt()
		if err == nil {
			return nil
		}
		if !sleep(ctx, pollInterval) {
			return fmt.Errorf("%s: %w: %w", what, err, context.Cause(ctx))
		}
	}
}

// sleep waits for d, and reports false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
