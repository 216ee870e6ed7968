package raftlog

import (
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
)

// At moderate rates, waking a flusher and then the loops takes longer than a fast disk. So the
// goroutine that has caused the appends may write their frame and process its results itself.

// InlineSink is a Sink that can process results on the goroutine of DeferredFrame.Write.
type InlineSink interface {
	// FlushedInline is Flushed without new segments. It may take some microseconds for each entry,
	// and must not block. If it returns false, Flushed is called instead.
	FlushedInline(responses []*pb.Message) bool
}

// DeferredFrame stands for records that have joined the WAL's queue without starting a frame. Its
// owner must call Start or Write after each use, and any frame that starts before takes the records
// along. The zero value has none. It is safe for concurrent use, with the writers of one node.
type DeferredFrame struct{ flushers atomic.Pointer[Flushers] }

// Defer is Settle, but leaves the start of a frame to d.
func (w *Writer) Defer(d *DeferredFrame) {
	if f := w.flushers; w.wal.expected.Swap(false) {
		f.wal.expected.Add(-1)
		d.flushers.Store(f)
	}
}

// Start leaves the records to the flushers. It does not block.
func (d *DeferredFrame) Start() {
	if f := d.flushers.Swap(nil); f != nil {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.queueFrame(false)
	}
}

// Write writes the next frame and delivers its results, which blocks for as long as the disk takes.
// If a frame is in flight or more records are expected, it is Start.
func (d *DeferredFrame) Write() {
	if f := d.flushers.Swap(nil); f != nil && f.claimFrame() {
		f.writeFrame(true)
	}
}

// claimFrame reports whether the caller must write the next frame. Otherwise a flusher will.
func (f *Flushers) claimFrame() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	a := f.wal
	if a.writing || len(a.logging) == 0 || a.expected.Load() > 0 || f.closed {
		f.queueFrame(false)
		return false
	}
	a.writing, f.inline = true, true
	return true
}
