package raftlog

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// steppingNode starts a node whose flushes are large from 1,000 bytes, in steps of 5,000.
func steppingNode(t *testing.T, groups, flushers int) *walNode {
	t.Helper()
	n := newWALNode(t, groups)
	must(t, n.start(flushers, WALConfig{Bytes: 64 * wal.BlockBytes, LargeFlushBytes: 1000}))
	n.flushers.SetSteps(1000, func() int64 { return 5000 })
	return n
}

// unacked returns how many messages of each group lack their responses.
func (n *walNode) unacked() (messages []int) {
	for _, g := range n.groups {
		messages = append(messages, len(g.versions)-1)
	}
	return messages
}

// Backlogs are written a step at a time and in rotation, and a small flush waits for only one step.
func TestLargeFlushesTakeTurns(t *testing.T) {
	n := steppingNode(t, 3, 0)
	n.addToAll(10)
	for _, g := range n.groups[:2] {
		for range 5 {
			g.add(2000)
		}
	}
	n.groups[2].add(10)

	// The first message of each group has found room in the step at once.
	want := [][]int{{4, 5, 1}, {4, 4, 1}, {2, 4, 1}, {2, 4, 0}, {2, 2, 0}, {0, 2, 0}, {0, 0, 0}}
	var got [][]int
	for before := n.unacked(); n.flushers.Step(); before = n.unacked() {
		if after := n.unacked(); !slices.Equal(before, after) {
			got = append(got, after)
			n.checkCrashes()
		}
	}
	if !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("messages without responses after each flush = %v, want %v", got, want)
	}
}

// A replica whose backlog grows takes larger steps, or it could never catch up with one that has none.
func TestStepsGrowWithTheBacklog(t *testing.T) {
	n := steppingNode(t, 1, 0)
	n.addToAll(10)
	for range 41 {
		n.groups[0].add(2000)
	}

	// A flush takes an eighth of the messages, until that is less than the two that fit into a step.
	want := []int{40, 35, 31, 28, 25, 22, 20, 18, 16, 14, 12, 10, 8, 6, 4, 2, 0}
	var got []int
	for n.flushers.Step() {
		got = append(got, n.unacked()[0])
	}
	if got = slices.Compact(got); !slices.Equal(got, want) {
		t.Errorf("messages without responses after each flush = %v, want %v", got, want)
	}
}

// With the node's pacer, large flushes take turns only while there are small writes to protect.
func TestLargeFlushesRunTogetherWithoutSmallWrites(t *testing.T) {
	const groups, size = 4, pacerSteps * pacing.StepBytes * 2 / 5
	synctest.Test(t, func(t *testing.T) {
		n := newWALNode(t, groups)
		must(t, n.start(groups, WALConfig{Bytes: 4 << 20, BufferAfter: 1}))
		n.flushers.SetPacer(pacing.New(pacing.Config{Now: time.Now, After: time.After}))

		syncsAtOnce := func() int {
			var mu sync.Mutex
			var syncs int
			resume := make(chan struct{})
			n.inject = on(errfs.OpSyncData, ".log", func() error {
				mu.Lock()
				syncs++
				mu.Unlock()
				<-resume
				return nil
			})
			for _, g := range n.groups {
				g.add(size)
			}
			synctest.Wait()

			defer synctest.Wait()
			defer close(resume)
			return syncs
		}

		if got := syncsAtOnce(); got != groups {
			t.Errorf("without small writes: %d syncs at once, want %d", got, groups)
		}
		writeSmall := func() {
			for range 2 {
				n.groups[0].add(10)
				synctest.Wait()
			}
		}
		writeSmall()
		if got := syncsAtOnce(); got != groups {
			t.Errorf("after small writes among a group's large ones: %d syncs at once, want %d", got, groups)
		}

		// Steady small writes mostly go to the segment's buffer, and never reach a flusher.
		for range 50 {
			time.Sleep(turnsAfterSmallAppend / 10)
			writeSmall()
		}
		if got := syncsAtOnce(); got != 2 {
			t.Errorf("after small writes: %d syncs at once, want the 2 that fit into a step", got)
		}
		time.Sleep(2 * turnsAfterSmallAppend)
		synctest.Wait() // for the WAL's idle job, which uses n.inject
		if got := syncsAtOnce(); got != groups {
			t.Errorf("after the small writes have ended: %d syncs at once, want %d", got, groups)
		}
		must(t, n.stop())
	})
}

// However a large flush fails to end, the other Raft groups get their turns.
func TestStuckFlushGivesUpItsTurn(t *testing.T) {
	write, sync := []errfs.Kind{errfs.OpWrite}, []errfs.Kind{errfs.OpSyncData}
	for name, test := range map[string]struct {
		fault errfs.Fault
		ticks Ticks
	}{
		"hung write": {errfs.Fault{Kinds: write, Hang: true}, turnTicks},
		"hung sync":  {errfs.Fault{Kinds: sync, Hang: true}, turnTicks},
		"full disk":  {errfs.Fault{Kinds: write, Errno: syscall.ENOSPC}, 0},
		"I/O error":  {errfs.Fault{Kinds: write, Errno: syscall.EIO}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := steppingNode(t, 2, 2)
				var faults errfs.Faults
				n.inject = faults.Inject
				test.fault.Path = groupDir(1)
				faults.Set(test.fault)

				for _, g := range n.groups {
					g.add(6000)
					synctest.Wait()
				}
				var ticks Ticks
				for ; !n.groups[1].acked() && ticks < 100; ticks++ {
					n.flushers.Tick()
					synctest.Wait()
				}
				if ticks != test.ticks || n.groups[0].acked() {
					t.Errorf("after %d ticks, messages without responses = %v, want [1 0] after %d", ticks, n.unacked(), test.ticks)
				}

				faults.Set()
				must(t, n.stop())
			})
		})
	}
}

// The node's lease depends on the metadata group, so that does not queue behind the partitions.
func TestMetadataGroupNeedsNoTurn(t *testing.T) {
	n := newWALNode(t, 3)
	n.groups[2].id = 0
	must(t, n.start(0, WALConfig{}))
	n.flushers.SetSteps(1000, func() int64 { return 5000 })
	n.addToAll(10)

	for _, g := range n.groups {
		g.add(6000)
	}
	n.flushers.Step()
	n.flushers.Step()
	if got, want := n.unacked(), []int{0, 1, 0}; !slices.Equal(got, want) {
		t.Errorf("messages without responses after two flushes = %v, want %v", got, want)
	}
}

// Small appends that add up to a large flush behind a slow sync are no bulk load.
func TestBacklogOfSmallAppendsKeepsTheTurnsInForce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var held atomic.Pointer[chan struct{}]
		n := newWALNode(t, 1)
		n.inject = on(errfs.OpSyncData, ".log", func() error {
			if resume := held.Load(); resume != nil {
				<-*resume
			}
			return nil
		})
		must(t, n.start(1, WALConfig{}))
		n.flushers.SetPacer(pacing.New(pacing.Config{Now: time.Now, After: time.After}))

		for range 5 {
			resume := make(chan struct{})
			held.Store(&resume)
			for range 5 {
				n.groups[0].add(defaultLargeFlushBytes / 2)
				synctest.Wait()
			}

			close(resume)
			synctest.Wait()
			time.Sleep(turnsAfterSmallAppend / 2)
		}

		n.flushers.mu.Lock()
		step := n.flushers.pacedStep()
		n.flushers.mu.Unlock()
		if step == math.MaxInt64 {
			t.Error("large flushes take no turns")
		}
		must(t, n.stop())
	})
}

// The flush that syncs for a stranded one has no messages. If it is parked, it takes those that have
// arrived when it resumes, with or without a turn.
func TestParkedFlushWithoutMessagesWritesLaterOnes(t *testing.T) {
	for _, size := range []int{10, 2000} {
		n := steppingNode(t, 1, 0)
		g := n.groups[0]
		n.addToAll(10)

		n.inject = func(op errfs.Op) error {
			if op.Kind == errfs.OpWrite && (inWAL(op) || seglog.IsIndexName(op.Path)) {
				return syscall.ENOSPC
			}
			return nil
		}
		n.addToAll(10)
		if n.flushers.Parked() != 1 || len(g.w.flushing) > 0 {
			t.Fatalf("%d writers are parked, with %d messages; want one without any", n.flushers.Parked(), len(g.w.flushing))
		}

		g.add(size)
		n.inject = healthy
		n.flushers.Retry()
		n.settle()

		// Like the response to a heartbeat, this one acknowledges the whole log.
		g.add()
		if n.settle(); !g.acked() {
			t.Fatalf("append of %d bytes: %d messages have no response", size, len(g.versions)-1)
		}
		n.checkCrashes()
	}
}
