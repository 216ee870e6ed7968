package raftlog

import (
	"errors"
	"math/bits"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// An append that the WAL makes durable need not reach its segment file at once. A busy Raft group
// gathers such appends in memory (seglog.Log.Buffer), which saves a system call for each. And since
// that does no I/O, its loop can do it without a flusher.

const (
	// defaultBufferAfter is the number of flushes through the WAL from which a group counts as busy.
	defaultBufferAfter = 8
	// Each group gets an equal allowance of the buffers' budget, within these bounds.
	minBufferBytes, maxBufferBytes = 16 << 10, 256 << 10
)

// renewBuffer gives a busy writer a new buffer if its flush suits the WAL and does not fit into the
// present one. An error is vfs.ErrSync.
func (w *Writer) renewBuffer() error {
	a := w.flushers.wal
	u := &w.wal
	segments := w.log.segments
	if !w.suitsWAL() || len(w.changes) > 0 || u.joined < a.cfg.BufferAfter || segments.Buffers(w.entries) {
		return nil
	}

	size := w.claimBuffer()
	if size == 0 || a.cfg.MayGrow != nil && !a.cfg.MayGrow(size) {
		return nil
	}

	ok, err := segments.Buffer(int(size))
	if !ok {
		u.joined = 0 // the file system may never support it
	}
	return err
}

// claimBuffer replaces the writer's allowance of the buffers' budget, and returns the new one. That
// is a power of two, or 0 if the writer gets no buffer.
func (w *Writer) claimBuffer() int64 {
	f := w.flushers
	a := f.wal
	budget := a.cfg.Memory.WALBuffers()

	f.mu.Lock()
	defer f.mu.Unlock()

	// The disk space for the buffer may never be used, so it is at most a quarter of the segment.
	size := min(budget/int64(a.unsynced.Len()+1), int64(w.log.segments.End().Position)/4, maxBufferBytes)
	size = 1 << (bits.Len64(uint64(max(size, minBufferBytes))) - 1)

	// A buffer that holds only one flush would save no write.
	others := a.buffered - w.wal.buffer
	if size < 2*w.size || others+size > budget {
		size = 0
	}

	a.buffered = others + size
	w.wal.buffer = size
	return size
}

// mayFlushInMemory reports whether flushInMemory is worth trying for a flush that ends with m. The
// caller must hold flushers.mu.
func (w *Writer) mayFlushInMemory(m *pb.Message) bool {
	return w.wal.buffer > 0 && len(m.GetEntries()) > 0 && m.GetSnapshot() == nil
}

// flushInMemory does as much of w.flushing as needs no I/O, and reports whether the flush has
// joined a frame. Otherwise a flusher must resume it.
func (w *Writer) flushInMemory() bool {
	w.unpackMessages()
	segments := w.log.segments
	before := segments.End()

	// Each of these cases needs the disk, for which the loop must not wait.
	_, _, votes := w.newVote()
	if votes || len(w.changes) > 0 || !w.suitsWAL() || !segments.Buffers(w.entries) {
		return false
	}

	// An error is not reported here, because the flusher meets it again.
	err := segments.Append(w.entries)
	w.appended = int(segments.LastIndex() - before.Index)
	if err == nil && w.joinFrame(before, false) {
		return true
	}

	w.wal.bypass = true
	return false
}

// idleInterval is how often the WAL looks for Raft groups that had no record since the last time.
const idleInterval = 500 * time.Millisecond

// idleJob protects the newest records against corruption of the WAL once no more follow. It writes
// the buffers of idle Raft groups to their segments, so that the WAL does not hold the only copy
// until the next checkpoint. It also syncs the end mark and the sync mark, which prove the WAL's
// end after a power loss.
type idleJob struct{}

// scheduleIdleJob queues an idleJob after idleInterval, unless one is due. The caller must hold
// f.mu.
func (f *Flushers) scheduleIdleJob() {
	if a := f.wal; !a.idleDue && !f.stepped {
		a.idleDue = true
		time.AfterFunc(idleInterval, f.QueueIdleWork) //nolint:forbidigo // only delays a write
	}
}

// QueueIdleWork queues the work for the Raft groups that had no WAL record since the previous call.
// A timer calls it, except for Flushers without goroutines.
func (f *Flushers) QueueIdleWork() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wal != nil && !f.closed {
		f.waiting = append(f.waiting, idleJob{})
		f.work.Signal()
	}
}

func (idleJob) execute(f *Flushers) {
	a := f.wal
	f.mu.Lock()
	var idle []*seglog.Log
	for e := a.unsynced.Front(); e != nil; e = e.Next() {
		if w := e.Value.(*Writer); w.wal.buffer > 0 && w.wal.last < a.idleBefore {
			idle = append(idle, w.log.segments)
		}
	}
	allIdle := a.ring.Next() == a.idleBefore && len(a.frames) == 0
	a.idleBefore = a.ring.Next()
	a.idleJobs++
	syncs := allIdle || a.idleJobs%int(proofSyncInterval/idleInterval) == 0
	f.mu.Unlock()

	var err error
	for _, segments := range idle {
		err = errors.Join(err, segments.WriteBuffer())
	}
	if syncs {
		_ = wal.SyncEnd(f.state.FS(), f.state.Dir()) // an older end mark is still true
		f.state.PersistSyncMark()                    // the record of the layout may be the last
	}

	f.mu.Lock()
	a.failed = a.failed || err != nil
	a.idleDue = false
	if !allIdle || a.ring.Next() > a.idleBefore {
		f.scheduleIdleJob()
	}
	f.mu.Unlock()
	if err != nil {
		f.events.Fatal(err)
	}
}
