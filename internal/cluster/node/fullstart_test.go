package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// fillsUp is a disk on which every operation that may need space fails, after the first allowed
// ones and until a given time. Releasing the reserve does not help.
type fillsUp struct {
	allowed atomic.Int64
	until   time.Time
}

func fillsUpAfter(operations int64) *fillsUp {
	f := &fillsUp{until: time.Now().Add(5 * time.Second)}
	f.allowed.Store(operations)
	return f
}

func (f *fillsUp) Inject(op errfs.Op) error {
	needsSpace := slices.Contains([]errfs.Kind{errfs.OpCreate, errfs.OpWrite, errfs.OpAllocate}, op.Kind)
	if needsSpace && time.Now().Before(f.until) && f.allowed.Add(-1) < 0 {
		return syscall.ENOSPC
	}
	return nil
}

func (*fillsUp) String() string { return "fills up" }

func (f *fillsUp) wasFull() bool { return f.allowed.Load() < 0 }

// killedWithWAL returns the disk of a node that was killed with acknowledged batches in its WAL,
// and a check that a node has them all.
func killedWithWAL(t *testing.T) (*memfs.FS, func(*Node)) {
	const batches = 20
	mem := memfs.New()
	n := open(t, mem, 1)
	topic, id := create(t, n, "payments", 1), producerID(t, n)
	for i := range batch.Sequence(batches) {
		if a := produce(t, n, topic, id, i); a.Err != nil {
			t.Fatal(a.Err)
		}
		advance(time.Millisecond)
	}
	left := mem.KillClone()
	closeNode(t, n)
	return left, func(n *Node) {
		t.Helper()
		if a := produce(t, n, topic, id, batches); a.Err != nil || a.Base != batches {
			t.Errorf("next batch = %+v, want offset %d", a, batches)
		}
	}
}

func TestStartAfterKillWaitsForSpaceAtEveryStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		left, check := killedWithWAL(t)
		for i, full := int64(0), true; full; i++ {
			disk := fillsUpAfter(i)
			n, err := Open(t.Context(), env(t, errfs.Wrap(left.KillClone(), disk), 1), config)
			if full = disk.wasFull(); err != nil {
				t.Fatalf("full after %d operations: %v", i, err)
			}
			advance(3 * diskspace.MinFullDuration)
			check(n)
			closeNode(t, n)
		}
	})
}

func TestStartOfClusterNodeWaitsForSpaceAtEveryStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startSpaceCluster(t, 1000, nil)
		defer c.stopAll()
		for i, full := int64(0), true; full; i++ {
			c.store(1, 100)
			c.kill(c.follower)
			mem, disk := c.disk(c.follower), fillsUpAfter(i)
			c.fs[c.follower] = errfs.Wrap(mem, disk)
			err := c.start(c.follower)
			if c.fs[c.follower], full = mem, disk.wasFull(); err != nil {
				t.Fatalf("full after %d operations: %v", i, err)
			}
			advance(3 * diskspace.MinFullDuration)
			c.lead = c.leader(c.topic, 0)
			c.follower = (c.lead + 1) % 3
		}
	})
}

func TestWaitForSpaceIsReportedAndCanBeCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		left, check := killedWithWAL(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		cfg := config
		cfg.OnWaiting = func(reason string) {
			if reason == waitingForSpace {
				cancel()
			}
		}
		if _, err := Open(ctx, env(t, errfs.Wrap(left, fillsUpAfter(0)), 1), cfg); !errors.Is(err, context.Canceled) {
			t.Fatalf("error = %v, want context.Canceled", err)
		}
		n := open(t, left, 1)
		check(n)
		closeNode(t, n)
	})
}
