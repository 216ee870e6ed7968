package raftlog

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
	"github.com/oncemq/oncemq/internal/sys/eventloop"
)

// startingFS stands for a kernel that writes the WAL in the background.
type startingFS struct {
	vfs.FS
	start func(vfs.File, vfs.SyncedWrite)
}

func (s startingFS) Open(name string) (vfs.File, error) {
	f, err := s.FS.Open(name)
	if err == nil && strings.Contains(name, wal.DirName+"/") {
		f = startingFile{File: f, start: s.start}
	}
	return f, err
}

type startingFile struct {
	vfs.File
	start func(vfs.File, vfs.SyncedWrite)
}

func (f startingFile) StartSynced(w vfs.SyncedWrite) bool {
	go f.start(f.File, w)
	return true
}

// submittingNode is a node whose framer submits its frames. Each has the next of outcomes, or succeeds.
type submittingNode struct {
	*walNode
	outcomes  chan func(vfs.File, vfs.SyncedWrite)
	submitted atomic.Int64
}

func completeWrite(f vfs.File, w vfs.SyncedWrite) {
	err := vfs.WriteSynced(f, w.Bytes, w.Offset)
	w.Ended(err == nil, err)
}

func newSubmittingNode(t *testing.T) *submittingNode {
	n := &submittingNode{walNode: newWALNode(t, 2), outcomes: make(chan func(vfs.File, vfs.SyncedWrite), 1)}
	n.startWrite = func(f vfs.File, w vfs.SyncedWrite) {
		n.submitted.Add(1)
		select {
		case outcome := <-n.outcomes:
			outcome(f, w)
		default:
			completeWrite(f, w)
		}
	}

	must(t, n.start(2, WALConfig{Bytes: 1 << 20, BufferAfter: 1, Now: time.Now, Loop: new(eventloop.Loop)}))
	for n.submitted.Load() < 2 {
		if !n.appendOne() {
			t.Fatal("an append is not acknowledged")
		}
	}
	return n
}

func (n *submittingNode) appendOne() (acked bool) {
	n.groups[0].add(100)
	synctest.Wait()
	return n.groups[0].acked()
}

func TestSubmittedFrameIsAcknowledgedOnlyOnceDurable(t *testing.T) {
	for name, test := range map[string]struct {
		err   error
		fatal bool
	}{
		"short write": {},
		"full disk":   {err: syscall.ENOSPC},
		"I/O error":   {err: syscall.EIO, fatal: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSubmittingNode(t)
				n.outcomes <- func(f vfs.File, w vfs.SyncedWrite) {
					f.WriteAt(w.Bytes[:20], w.Offset)
					w.Ended(false, test.err)
				}

				acked := n.appendOne()
				if len(n.outcomes) > 0 || acked == test.fatal || errors.Is(n.fatal, vfs.ErrSync) != test.fatal {
					t.Errorf("submitted: %t, acknowledged: %t, fatal error: %v", len(n.outcomes) == 0, acked, n.fatal)
				}
				if !test.fatal && !n.appendOne() {
					t.Error("the next append is not acknowledged")
				}

				n.checkCrashes()
				n.stop()
			})
		})
	}
}

func TestCloseWaitsForASubmittedFrame(t *testing.T) {
	for _, end := range []func(vfs.File, vfs.SyncedWrite){
		completeWrite,
		func(_ vfs.File, w vfs.SyncedWrite) { w.Ended(false, nil) }, // needs a flusher
	} {
		synctest.Test(t, func(t *testing.T) {
			n, resume, closed := newSubmittingNode(t), make(chan struct{}), make(chan struct{})
			n.outcomes <- func(f vfs.File, w vfs.SyncedWrite) { <-resume; end(f, w) }
			if n.appendOne() {
				t.Fatal("acknowledged during the write")
			}
			n.groups[1].add(100)

			go func() { n.flushers.Close(); close(closed) }()
			time.Sleep(time.Minute)
			close(resume)
			if <-closed; !n.groups[0].acked() || !n.groups[1].acked() || n.fatal != nil {
				t.Fatalf("acknowledged: %t and %t, fatal error: %v", n.groups[0].acked(), n.groups[1].acked(), n.fatal)
			}
			n.checkCrashes()
		})
	}
}

func TestFramesOfASlowDiskAreNotSubmittedOnTheLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSubmittingNode(t)
		for range 20 {
			resume := make(chan struct{})
			n.outcomes <- func(f vfs.File, w vfs.SyncedWrite) { <-resume; completeWrite(f, w) }
			if n.appendOne() { // only a flusher's write is not held up
				must(t, n.stop())
				return
			}

			time.Sleep(10 * time.Millisecond)
			close(resume)
			synctest.Wait()
		}
		t.Error("the loop still submits after 20 slow frames")
		must(t, n.stop())
	})
}
