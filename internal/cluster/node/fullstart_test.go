//go:build integration

package node_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// killedWithWAL returns the disk of a node that was killed with acknowledged batches in its WAL,
// and a check that a node has them all.
func killedWithWAL(t *testing.T) (*memfs.FS, func(*nodetest.Node)) {
	const batches = 20
	mem := memfs.New()
	n := nodetest.Open(t, mem, 1)
	topic, id := nodetest.Create(t, n, "payments", 1), nodetest.ProducerID(t, n)
	for i := range batch.Sequence(batches) {
		if a := nodetest.Produce(t, n, topic, id, i); a.Err != nil {
			t.Fatal(a.Err)
		}
		nodetest.Advance(time.Millisecond)
	}
	left := mem.KillClone()
	nodetest.Close(t, n)
	return left, func(n *nodetest.Node) {
		t.Helper()
		if a := nodetest.Produce(t, n, topic, id, batches); a.Err != nil || a.Base != batches {
			t.Errorf("next batch = %+v, want offset %d", a, batches)
		}
	}
}

func TestStartAfterKillWaitsForSpaceAtEveryStep(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		left, check := killedWithWAL(t)
		for i, full := int64(0), true; full; i++ {
			disk := nodetest.FillsUpAfter(i)
			n, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, errfs.Wrap(left.KillClone(), disk), 1), nodetest.Config)
			if full = disk.WasFull(); err != nil {
				t.Fatalf("full after %d operations: %v", i, err)
			}
			nodetest.Advance(3 * diskspace.MinFullDuration)
			check(n)
			nodetest.Close(t, n)
		}
	})
}

func TestStartOfClusterNodeWaitsForSpaceAtEveryStep(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startSpaceCluster(t, 1000, nil)
		defer c.StopAll()
		for i, full := int64(0), true; full; i++ {
			c.store(1, 100)
			c.Kill(c.follower)
			mem, disk := c.disk(c.follower), nodetest.FillsUpAfter(i)
			c.SetDisk(c.follower, errfs.Wrap(mem, disk))
			err := c.Start(c.follower)
			c.SetDisk(c.follower, mem)
			full = disk.WasFull()
			if err != nil {
				t.Fatalf("full after %d operations: %v", i, err)
			}
			nodetest.Advance(3 * diskspace.MinFullDuration)
			c.lead = c.Leader(c.topic, 0)
			c.follower = nodetest.NextOfThree(c.lead)
		}
	})
}

func TestWaitForSpaceIsReportedAndCanBeCanceled(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		left, check := killedWithWAL(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		cfg := nodetest.Config
		cfg.OnWaiting = func(reason string) {
			if reason == node.WaitingForSpace {
				cancel()
			}
		}
		if _, err := nodetest.TryOpen(ctx, nodetest.Env(t, errfs.Wrap(left, nodetest.FillsUpAfter(0)), 1), cfg); !errors.Is(err, context.Canceled) {
			t.Fatalf("error = %v, want context.Canceled", err)
		}
		n := nodetest.Open(t, left, 1)
		check(n)
		nodetest.Close(t, n)
	})
}
