package raftlog

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// stepAllButFrames does all jobs but the writes of frames.
func (n *walNode) stepAllButFrames() {
	for {
		i := slices.IndexFunc(n.flushers.waiting, func(j job) bool {
			_, writes := j.(*frame)
			return !writes
		})
		if i < 0 {
			return
		}
		n.flushers.StepAny(func(int) int { return i })
	}
}

// beginFrame begins a frame with one batch of g, and leaves it in flight.
func (n *walNode) beginFrame(g *walGroup) *frame {
	g.add(100)
	n.stepAllButFrames()
	frames := n.flushers.wal.frames
	return frames[len(frames)-1]
}

func (n *walNode) writeFrame(fr *frame) {
	n.flushers.StepAny(func(int) int { return slices.Index(n.flushers.waiting, job(fr)) })
}

// Three frames reach the disk in every order, and each of them may fail. The first and the last
// belong to one group. A frame is acknowledged once all up to it are durable, and no crash loses
// it.
func TestOverlappingFramesInEveryOrder(t *testing.T) {
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			writeInOrder(t, order, len(order), nil)
			for failing := range order {
				writeInOrder(t, order, failing, syscall.ENOSPC)
				writeInOrder(t, order, failing, syscall.EIO)
			}
		})
	}
}

func writeInOrder(t *testing.T, order []int, failing int, failure error) {
	t.Helper()
	n := startedWALNode(t, 2, 1<<20)
	a, b := n.groups[0], n.groups[1]
	frames := []*frame{n.beginFrame(a), n.beginFrame(b), n.beginFrame(a)}
	unacknowledged := func() int { return len(a.versions) + len(b.versions) - 2 }
	written := make([]bool, len(frames)+1)
	for _, i := range order {
		if written[i] = i != failing; !written[i] {
			n.inject = on(errfs.OpWrite, walDir, func() error { return failure })
		}
		n.writeFrame(frames[i])
		n.inject = healthy
		if want := len(frames) - slices.Index(written, false); unacknowledged() != want {
			t.Fatalf("frames written: %v, and %d flushes are unacknowledged; want %d", written, unacknowledged(), want)
		}
		n.checkCrashes()
	}
	n.inject = func(errfs.Op) error { n.checkCrashes(); return nil }
	n.settle()
	n.checkCrashes()
	want := 0 // after a full disk, the groups sync their segments
	if errors.Is(failure, syscall.EIO) {
		want = len(frames) - failing
	}
	if unacknowledged() != want || errors.Is(n.fatal, vfs.ErrSync) != (want > 0) {
		t.Errorf("frame %d fails with %v: %d flushes are unacknowledged, want %d; fatal error: %v", failing, failure, unacknowledged(), want, n.fatal)
	}
}

// The WAL has no space for one flush, and has space again while the group's next flush is under
// way. A frame would make only that one durable.
func TestFlushCannotJoinBehindStrandedOne(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	g, f := n.groups[0], n.flushers
	first := n.beginFrame(g)
	g.add(100)
	f.StepAny(func(jobs int) int { return jobs - 1 }) // it joins, and a frameJob is queued
	g.add(100)
	f.wal.resumeAt = f.wal.ring.Next()
	f.StepAny(func(int) int { return slices.Index(f.waiting, job(frameJob{})) })
	f.wal.resumeAt = 0
	n.stepAllButFrames()
	if !g.w.wal.stranded() {
		t.Fatal("no flush is stranded")
	}
	n.inject = func(errfs.Op) error { n.checkCrashes(); return nil }
	n.writeFrame(first)
	if n.settle(); !g.acked() {
		t.Fatalf("%d messages have no response", len(g.versions)-1)
	}
	n.checkCrashes()
}

// The write of a segment fails while the group's previous flush is in a frame that never ends.
func TestFatalErrorDoesNotWaitForHungFrame(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	g := n.groups[0]
	n.beginFrame(g)
	n.inject = on(errfs.OpWrite, groupDir(g.id), func() error { return syscall.EIO })
	g.add(100)
	if n.stepAllButFrames(); !errors.Is(n.fatal, syscall.EIO) || n.failed != nil {
		t.Fatalf("fatal error %v and error of the group %v, want EIO and none before the frame's response", n.fatal, n.failed)
	}
	if n.settle(); len(g.versions) != 2 || !errors.Is(n.failed, syscall.EIO) {
		t.Fatalf("%d flushes are unacknowledged, error of the group %v; want 1 and EIO", len(g.versions)-1, n.failed)
	}
}
