package raftlog

import (
	"cmp"
	"slices"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// A flush that joins the WAL lacks only its frame, so the Writer goes on with the next flush.
// Otherwise a batch that arrives during a sync would wait for that sync and then for its own.
//
// Frames complete in order, which keeps the responses of such flushes in order. Any other flush may
// append, but waits until the writer has nothing in a frame before it does more (awaitFrames).
// Suppose that entries 7 and 8 have joined the WAL, and that it then has no space for 8. That flush
// is stranded: once the frame of 7 is complete, the writer syncs its segment and responds for 8.
// Entry 9 cannot join meanwhile, because its frame would not make 8 durable.

// loggedFlush is a flush whose entries are appended, and wait for a frame to make them durable.
type loggedFlush struct {
	writer    *Writer
	record    wal.Record
	size      int64 // of the entries, in bytes
	took      Ticks // until it joined
	responses []*pb.Message
}

var loggedFlushes = sync.Pool{New: func() any { return new(loggedFlush) }}

// respond reports no new segment, because a flush that starts one never joins.
func (l *loggedFlush) respond() { l.writer.sink.Flushed(l.responses, nil) }

func (l *loggedFlush) recycle() {
	clear(l.record.Data)
	clear(l.responses)
	*l = loggedFlush{record: wal.Record{Data: l.record.Data[:0]}, responses: l.responses[:0]}
	loggedFlushes.Put(l)
}

// stranded reports whether a flush has joined the WAL, and no frame will make it durable.
func (u *walUser) stranded() bool { return len(u.logged) > u.inFrames }

// suitsWAL reports whether the gathered flush may go through the WAL. The metadata group must not
// depend on it, and a commit record would delay other groups.
func (w *Writer) suitsWAL() bool {
	a, u := w.flushers.wal, &w.wal
	return a != nil && !u.bypass && len(w.entries) > 0 && w.log.group != 0 &&
		w.size < a.cfg.LargeFlushBytes && u.bytes+w.size <= maxUnsyncedBytes && w.commits.due() == 0
}

// mayOverlap reports whether the pending messages are worth a flush while earlier ones wait for
// their frames. Together they must stay below a large flush, so that a group under heavy load still
// gathers one. The caller must hold flushers.mu.
func (w *Writer) mayOverlap() bool {
	u := &w.wal
	if len(w.flushing) > 0 || u.syncDue || u.stranded() {
		return false
	}
	room, size := w.flushers.wal.cfg.LargeFlushBytes, int64(0)
	for _, l := range u.logged {
		room -= l.size
	}
	for _, m := range w.pending {
		if size += entryBytes(m); m == nil || m.GetSnapshot() != nil || size >= room {
			return false
		}
	}
	return size > 0
}

// joinFrame queues the appended entries of the current flush for the next frame, and reports
// whether it did. The caller then no longer owns the writer. before is the end of the log without
// the entries.
func (w *Writer) joinFrame(before seglog.RecoveryPoint, byFlusher bool) bool {
	f, a, u, end := w.flushers, w.flushers.wal, &w.wal, w.log.segments.End()
	if !w.suitsWAL() || end.Segment != before.Segment {
		return false
	}
	l := loggedFlushes.Get().(*loggedFlush)
	l.record = wal.Record{
		Group: w.log.group, Replica: w.log.cfg.Identity.Replica, End: end, Data: w.log.segments.Stored(l.record.Data, w.entries),
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if u.syncDue || u.stranded() || w.closing || f.closed {
		return false
	}
	if !a.demanded {
		a.demanded = true
		f.advanceWAL()
	}
	if a.room(l) == 0 {
		a.stats.Bypassed++
		return false
	}
	l.writer, l.size, l.took = w, w.size, f.meter.since(&w.flushingSince)
	l.responses = append(l.responses, w.responses...)
	u.bytes, u.joined = u.bytes+w.size, min(u.joined+1, a.cfg.BufferAfter)
	u.logged, u.inFrames, a.logging = append(u.logged, l), u.inFrames+1, append(a.logging, l)
	w.unblockFrame()
	w.endFlush()
	f.schedule(w)
	if byFlusher || !u.expected.Load() { // otherwise EndExpect follows
		f.queueFrame(byFlusher)
	}
	return true
}

// awaitFrames suspends the current flush if earlier ones wait for their frames. The caller then no
// longer owns the writer, and the flush resumes later without the WAL. Otherwise it returns the
// error that fails the flush: that of a frame, or a cause that was passed now or earlier.
func (w *Writer) awaitFrames(cause error) (waits bool, err error) {
	f, u := w.flushers, &w.wal
	if f.wal == nil {
		return false, cause
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	err, u.err = cmp.Or(u.err, cause), nil
	if cause != nil && isFatal(cause) {
		err = cause
	}
	if u.inFrames == 0 {
		return false, err
	}
	u.err, u.bypass = err, true
	w.flushingSince.Store(0)
	w.setState(writerLogged)
	w.unblockFrame()
	f.queueFrame(false)
	return true, nil
}

// leaveFrame records that no frame will do more for a flush. If it is complete, its responses have
// been delivered. Otherwise it is stranded. The caller must hold f.mu.
func (f *Flushers) leaveFrame(l *loggedFlush, complete bool) {
	w, u := l.writer, &l.writer.wal
	u.inFrames--
	if complete {
		u.logged = slices.Delete(u.logged, 0, 1)
		l.recycle()
	}
	if w.state == writerLogged {
		f.schedule(w)
	}
}
