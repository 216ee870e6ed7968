package raftlog

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// bufferingWALNode returns a node whose groups each have an acknowledged entry in a buffer.
func bufferingWALNode(t *testing.T, groups int) *walNode {
	t.Helper()
	n := startedWALNode(t, groups, 1<<20)
	for range defaultBufferAfter {
		if n.addToAll(100); n.groups[0].buffers() {
			t.Fatal("a group buffers before it is busy")
		}
	}
	if n.addToAll(100); !n.groups[0].buffers() || !n.groups[0].acked() {
		t.Fatal("a busy group has no acknowledged entry in a buffer")
	}
	return n
}

// Submit runs on the loop, which must not wait for the disk. A vote must precede its entries.
func TestBufferedAppendNeedsOnlyItsFrame(t *testing.T) {
	n := bufferingWALNode(t, 1)
	g := n.groups[0]
	n.inject = func(op errfs.Op) error { t.Errorf("Submit does I/O: %+v", op); return nil }
	g.add(100)
	n.inject = func(op errfs.Op) error {
		if !strings.HasPrefix(op.Path, walDir) || g.acked() {
			t.Errorf("%+v, acknowledged: %t; want only a frame, before the response", op, g.acked())
		}
		return nil
	}
	if !n.flushers.Step() || !g.acked() {
		t.Fatal("one job has not completed the flush")
	}
	n.inject = healthy
	n.checkCrashes()
	g.term++
	g.add(100)
	n.settle()
	n.checkCrashes()
}

func TestCheckpointWritesBuffers(t *testing.T) {
	n := bufferingWALNode(t, 2)
	n.flushers.checkpointWAL()
	n.settle()
	n.checkCrashes()
	if a := n.flushers.wal; a.stats.Checkpoints == 0 || a.buffered != 0 {
		t.Fatalf("%+v with %d bytes of buffers; want a checkpoint that frees them", a.stats, a.buffered)
	}
}

func TestOnlyIdleBuffersAreWritten(t *testing.T) {
	n := bufferingWALNode(t, 2)
	for range 2 {
		n.groups[1].add(100)
		n.settle()
		n.flushers.QueueIdleWork()
		n.settle()
	}
	if idle, busy := n.groups[0].buffers(), n.groups[1].buffers(); idle || !busy {
		t.Errorf("the idle group buffers: %t, the busy one: %t; want only the busy one", idle, busy)
	}
	n.addToAll(100)
	n.checkCrashes()
}

func TestFailedWriteOfIdleBufferKeepsWAL(t *testing.T) {
	n := bufferingWALNode(t, 1)
	n.inject = on(errfs.OpWrite, groupDir(1), func() error { n.inject = healthy; return syscall.EIO })
	for range 2 {
		n.flushers.QueueIdleWork()
		n.settle()
	}
	if !errors.Is(n.fatal, vfs.ErrSync) {
		t.Errorf("fatal error = %v, want ErrSync", n.fatal)
	}
	_ = n.stop()
	n.checkCrashes()
}

func TestFailedFrameOfBufferedAppendIsNotAcknowledged(t *testing.T) {
	n := bufferingWALNode(t, 1)
	n.inject = on(errfs.OpSyncData, walDir, func() error { return syscall.EIO })
	n.addToAll(100)
	if n.groups[0].acked() || !errors.Is(n.fatal, vfs.ErrSync) || n.failed == nil {
		t.Fatalf("acknowledged: %t, fatal error: %v, sink's error: %v; want false, ErrSync and an error",
			n.groups[0].acked(), n.fatal, n.failed)
	}
	n.checkCrashes()
}

func TestFailedBufferWriteKeepsWAL(t *testing.T) {
	n := bufferingWALNode(t, 1)
	n.inject = on(errfs.OpWrite, groupDir(1), func() error { n.inject = healthy; return syscall.EIO })
	for range 2 {
		n.flushers.checkpointWAL()
		n.settle()
	}
	if err := n.stop(); !errors.Is(n.fatal, vfs.ErrSync) || !errors.Is(err, syscall.EIO) {
		t.Errorf("fatal error = %v, stop = %v; want ErrSync and EIO", n.fatal, err)
	}
	n.checkCrashes()
}

func TestAppendsGoToSegmentWithoutBuffer(t *testing.T) {
	for name, deny := range map[string]func(*walNode){
		"no spare space": func(n *walNode) { n.flushers.wal.cfg.MayGrow = func(int64) bool { return false } },
		"no reservation": func(n *walNode) { n.inject = on(errfs.OpAllocate, "", func() error { return syscall.ENOSPC }) },
		"no budget": func(n *walNode) {
			n.flushers.wal.buffered = n.flushers.wal.cfg.Memory.WALBuffers() - minBufferBytes + 1
		},
	} {
		n := startedWALNode(t, 1, 1<<20)
		deny(n)
		g, before := n.groups[0], n.flushers.wal.buffered
		for range 2 * defaultBufferAfter {
			if n.addToAll(100); g.buffers() || !g.acked() {
				t.Fatalf("%s: buffered: %t, acknowledged: %t", name, g.buffers(), g.acked())
			}
		}
		if must(t, n.stop()); n.flushers.wal.buffered != before {
			t.Errorf("%s: %d bytes of the budget have leaked", name, n.flushers.wal.buffered-before)
		}
	}
}

func TestAgeWALSyncsRecordsFromBeforePreviousCall(t *testing.T) {
	n := startedWALNode(t, 2, 1<<20)
	for call, want := range []int{1, 1, 0} { // groups with unsynced records
		if call < len(n.groups) {
			n.groups[call].add(100)
			n.settle()
		}
		n.flushers.AgeWAL()
		n.settle()
		if got := n.flushers.wal.unsynced.Len(); got != want || call == 1 && n.groups[0].w.wal.element != nil {
			t.Fatalf("after call %d: %d unsynced groups, want the newest %d", call, got, want)
		}
	}
	if start := n.state.WALLayout().Start; start != 3 {
		t.Fatalf("the WAL starts at frame %d, want 3", start)
	}
}

// Under steady load the segment syncs are spread over the frames, and keep the WAL from filling.
func TestCheckpointsArePacedByFrames(t *testing.T) {
	const groups, limit, frames = 8, 64 * wal.BlockBytes, 320
	n := startedWALNode(t, groups, limit)
	syncs, bypassed := 0, n.flushers.WALStats().Bypassed
	n.inject = on(errfs.OpSyncData, ".log", func() error { syncs++; return nil })
	for i := range frames {
		before := syncs
		n.groups[i%groups].add(10)
		if n.settle(); syncs > before+2 {
			t.Fatalf("%d segment syncs after frame %d, want no burst", syncs-before, i)
		}
	}
	most := frames * wal.BlockBytes / (limit / 8 * 5 / groups)
	if stats := n.flushers.WALStats(); syncs > most || stats.Bypassed != bypassed || stats.Checkpoints == 0 {
		t.Fatalf("%d segment syncs, %+v; want at most %d, checkpoints and no new bypass", syncs, stats, most)
	}
}

func TestFrameWaitsForExpectedGroups(t *testing.T) {
	for _, bufferAfter := range []int{1, 100} { // with and without a flusher for the append
		synctest.Test(t, func(t *testing.T) {
			n := newWALNode(t, 8)
			must(t, n.start(2, WALConfig{Bytes: 1 << 20, BufferAfter: bufferAfter}))
			turns := func(groups []*walGroup) (frames int64) {
				before := n.flushers.WALStats().Frames
				for _, g := range groups {
					g.w.Expect()
				}
				for _, g := range groups {
					g.add(100)
					g.w.EndExpect()
					synctest.Wait()
				}
				return n.flushers.WALStats().Frames - before
			}
			for range 3 { // creates the files and the buffers
				turns(n.groups)
			}
			first, hung := n.groups[0], n.groups[1]
			if frames := turns(n.groups); frames != 1 || !first.acked() || first.buffers() != (bufferAfter == 1) {
				t.Fatalf("%d frames, acknowledged: %t, buffered: %t; want one frame at once", frames, first.acked(), first.buffers())
			}

			hung.w.Expect()
			for range 3 {
				frames := turns(n.groups[:1])
				time.Sleep(gatherTimeout)
				if synctest.Wait(); frames != 0 || !first.acked() {
					t.Fatalf("with a hung loop: %d frames at once, acknowledged after the timeout: %t", frames, first.acked())
				}
			}
			turns(n.groups[:1])
			hung.w.EndExpect() // without an append
			if synctest.Wait(); !first.acked() {
				t.Fatal("the frame waits although nothing is expected")
			}
			must(t, n.stop())
			n.checkCrashes()
		})
	}
}
