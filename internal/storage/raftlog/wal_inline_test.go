package raftlog

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// addDeferred is add in a borrowed turn. Unlike Expect it also works with stepped flushers.
func (g *walGroup) addDeferred(d *DeferredFrame, size int) {
	g.w.wal.expected.Store(true)
	g.node.flushers.wal.expected.Add(1)
	g.add(size)
	g.w.Defer(d)
}

func TestInlineFrameNeedsNoFlusher(t *testing.T) {
	n := bufferingWALNode(t, 3)
	var d DeferredFrame
	frames := n.flushers.WALStats().Frames
	for _, g := range n.groups {
		g.addDeferred(&d, 100)
	}
	if n.flushers.Step() {
		t.Fatal("a deferred record has queued a job")
	}
	n.inject = func(op errfs.Op) error {
		if !strings.HasPrefix(op.Path, walDir) || n.groups[0].acked() {
			t.Errorf("%+v, acknowledged: %t; want only a frame, before the responses", op, n.groups[0].acked())
		}
		return nil
	}
	d.Write()
	n.inject = healthy
	for _, g := range n.groups {
		if got := n.flushers.WALStats().Frames - frames; !g.acked() || got != 1 {
			t.Fatalf("group %d: acknowledged: %t after %d frames; want true after 1", g.id, g.acked(), got)
		}
	}
	n.checkCrashes()
}

func TestDeferredRecordsNeverWaitForTheirOwner(t *testing.T) {
	for name, next := range map[string]func(*walNode, *DeferredFrame){
		"start":          func(_ *walNode, d *DeferredFrame) { d.Start() },
		"another append": func(n *walNode, _ *DeferredFrame) { n.groups[1].add(100) },
	} {
		n := bufferingWALNode(t, 2)
		var d DeferredFrame
		n.groups[0].addDeferred(&d, 100)
		next(n, &d)
		if d.Write(); n.groups[0].acked() {
			t.Errorf("%s: Write has written a frame that a flusher owns", name)
		}
		if n.settle(); !n.groups[0].acked() {
			t.Errorf("%s: the deferred record has no response", name)
		}
	}
}

func TestFailedInlineFrameIsFatalAndNotAcknowledged(t *testing.T) {
	n := bufferingWALNode(t, 1)
	var d DeferredFrame
	n.groups[0].addDeferred(&d, 100)
	n.inject = on(errfs.OpSyncData, walDir, func() error { return syscall.EIO })
	if d.Write(); n.groups[0].acked() || !errors.Is(n.fatal, seglog.ErrSync) || n.failed == nil {
		t.Fatalf("acknowledged: %t, fatal error: %v, sink's error: %v", n.groups[0].acked(), n.fatal, n.failed)
	}
}

// The records behind an inline frame need a flusher, which nothing else wakes or keeps from exiting.
func TestFlushersContinueAfterInlineFrame(t *testing.T) {
	for _, closing := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			n := newWALNode(t, 2)
			var faults errfs.Faults
			n.inject = faults.Inject
			must(t, n.start(2, WALConfig{Bytes: 1 << 20, BufferAfter: 1}))
			for range 4 {
				for _, g := range n.groups {
					g.add(100)
					synctest.Wait()
				}
			}
			var d DeferredFrame
			n.groups[0].addDeferred(&d, 100)
			faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncData}, Path: walDir, Hang: true})
			go d.Write()
			synctest.Wait()
			n.groups[1].add(100)
			if closing {
				go n.flushers.Close()
			}
			if synctest.Wait(); !n.flushers.inline || n.groups[0].acked() || n.groups[1].acked() {
				t.Fatal("want both groups behind a hung inline frame")
			}
			faults.Set()
			if synctest.Wait(); !n.groups[0].acked() || !n.groups[1].acked() {
				t.Fatalf("closing: %t: a group has no response", closing)
			}
			if !closing {
				must(t, n.stop())
			}
			if names, _ := n.mem.List(walDir); len(names) > 0 {
				t.Errorf("closing: %t: the WAL has not ended", closing)
			}
			n.checkCrashes()
		})
	}
}
