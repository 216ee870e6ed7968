package raftlog

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Sink receives the results of a Writer, from one goroutine at a time. Its methods must not block.
type Sink interface {
	// Flushed delivers, in order, the responses of messages whose writes are durable, including
	// those to other replicas. rolled holds the ascending first indexes of the segments that these
	// writes started, each of which needs a snapshot. A segment is in rolled no later than the
	// first response for its entries. A truncation may remove it, and a later segment with the same
	// index is reported again. responses is valid only during the call.
	Flushed(responses []*pb.Message, rolled []seglog.Index)
	// Failed reports that no more responses will be delivered. The cause is a failed write or sync,
	// which is also Events.Fatal; vfs.ErrDiskFull if the disk was still full when the writer was
	// closed; or corruption of the group's own files (IsCorruption), which is reported only here.
	Failed(error)
}

// writerState is the scheduling state of a Writer. It is guarded by Flushers.mu.
type writerState uint8

const (
	writerIdle   writerState = iota
	writerQueued             // being flushed, or waiting for a flusher, a vote or a WAL frame
	writerParked             // in Flushers.parked: its flush hit a full disk
	// writerFailed is final: its flush failed, and later entries must not be written after a gap.
	writerFailed
)

// Writer executes the storage messages of one Raft group.
type Writer struct {
	flushers *Flushers
	log      *Log
	sink     Sink

	// Guarded by flushers.mu.
	state writerState
	// messages for the next flush, in order (see coalesce); nil means Roll
	pending      []*pb.Message
	closing      bool      // a full disk fails the writer instead of parking it
	stateChanged sync.Cond // broadcast when state changes
	measured     Ticks     // how long the flush took before pauseMeasurement

	// The times of diskMeter since which the writer has waited for a flush to end, and at which that
	// flush started. A flush that is parked goes on counting.
	waitingSince, flushingSince atomic.Int64

	// Owned by the flusher that is flushing this writer.
	flushing             []*pb.Message // messages of the current flush; empty if there is none
	gathered             bool          // the fields from here to responses reflect flushing
	entries              []seglog.Entry
	appended             int      // number of entries already in the log
	changes              []change // remaining changes, in order
	size                 int64    // of entries, in bytes
	responses            []*pb.Message
	term, vote           uint64       // as recorded in the state file
	segment              seglog.Index // newest segment reported to sink
	bytesSinceCheckpoint int64        // bytes that the recovery point does not cover
	commits              commitRecorder

	wal walUser
}

// NewWriter returns a Writer for a Raft group's log.
func (f *Flushers) NewWriter(log *Log, sink Sink) *Writer {
	w := &Writer{
		flushers: f, log: log, sink: sink,
		term: log.hard.GetTerm(), vote: log.hard.GetVote(),
		segment: log.segments.End().Segment, commits: newCommitRecorder(log),
	}
	w.stateChanged.L = &f.mu
	log.segments.OnRollStep(w.restartMeasurement)
	if w.term > 1 {
		// An earlier process may have cut off a torn write without a successful sync. The first append
		// syncs the segment's size, or that tail could reappear behind entries from the WAL.
		w.wal.bytes = maxUnsyncedBytes + 1
	}
	return w
}

// setState changes the state. The caller must hold flushers.mu.
func (w *Writer) setState(state writerState) {
	if w.state == writerQueued {
		w.flushers.meter.unfinished--
	}
	if state == writerQueued {
		w.flushers.meter.unfinished++
	}
	w.state = state
	w.stateChanged.Broadcast()
}

// Flushing reports whether a flush is queued or running. If not, the Sink has the results of all
// flushes so far.
func (w *Writer) Flushing() bool {
	w.flushers.mu.Lock()
	defer w.flushers.mu.Unlock()
	return w.state == writerQueued
}

// BeginClose makes the writer stop waiting for disk space. A parked writer tries once more and then
// fails. Submitted messages are still executed.
func (w *Writer) BeginClose() {
	f := w.flushers
	f.mu.Lock()
	defer f.mu.Unlock()
	w.closing = true
	f.requestSync(w)
	f.unpark(func(parked *Writer) bool { return parked == w })
}

// Close waits until no submitted message is in flight and the segment is synced, so that the log can
// be closed. It does not wait for disk space. Nothing may be submitted afterward, and no recovery point is written.
func (w *Writer) Close() {
	w.drain()
	w.flushers.checkpointer.finish(w.log.group)
	w.fenceRecords()
}

func (w *Writer) drain() {
	w.BeginClose()
	for w.flushers.stepped && w.Flushing() {
		w.flushers.Step()
	}
	w.flushers.mu.Lock()
	defer w.flushers.mu.Unlock()
	for w.state == writerQueued {
		w.stateChanged.Wait()
	}
}

// Submit queues a MsgStorageAppend and takes ownership of m. Only the group's loop may call it, and
// it never blocks. Queued entries are limited by the partition's limit on accepted bytes; messages
// that carry only responses are coalesced.
//
// Entries that overlap the log truncate it first. A snapshot, which the receiver must have verified
// with snapshot.Decode, replaces the whole log. The writer owns it until its response is delivered,
// once it is durable; the loop then calls Log.Restored.
func (w *Writer) Submit(m *pb.Message) {
	invariant.Check(m.GetType() == pb.MsgStorageAppend, "not a storage message")
	if s := m.GetSnapshot(); s != nil {
		w.log.beginRestore(seglog.Index(s.GetMetadata().GetIndex()), m.GetEntries())
	}
	w.queue(m)
}

// Roll starts a new segment after everything submitted so far, unless one already starts there.
// Behind a keys frame, the segment starts one entry later.
func (w *Writer) Roll() { w.queue(nil) }

func (w *Writer) queue(m *pb.Message) {
	f := w.flushers
	f.mu.Lock()
	defer f.mu.Unlock()
	invariant.Check(!f.closed, "storage message after close")
	if !w.mayFlushInMemory(m) {
		w.pending = coalesce(w.pending, m)
		if w.state == writerIdle {
			f.enqueue(w)
		}
		return
	}
	w.setState(writerQueued)
	w.flushing = append(w.flushing, m)
	w.waitingSince.Store(f.meter.now.Load())
	w.flushingSince.Store(f.meter.now.Load())
	f.mu.Unlock()
	joined := w.flushInMemory()
	f.mu.Lock()
	if !joined {
		w.flushingSince.Store(0)
		f.enqueue(w)
	}
}

// execute implements job.
func (w *Writer) execute(f *Flushers) {
	if _, _, changed := w.newVote(); changed && !f.stepped {
		w.withdraw()
		f.shareVoteSync(w)
	} else if joined, err := w.flush(); !joined {
		f.finishFlush(w, err)
	}
}

// flush executes w.flushing: the vote, then changes and entries in order, the sync, the commit of a
// membership entry, and the responses (invariant 1). A message with none of these causes no sync,
// since it is queued after the writes that it depends on. If the entries have joined a WAL frame,
// that takes the place of the sync and delivers the responses. After vfs.ErrDiskFull, flush resumes
// where it stopped.
func (w *Writer) flush() (joined bool, err error) {
	if _, _, changed := w.newVote(); changed {
		if err := recordVotes(w.flushers.state, w); err != nil {
			return false, err
		}
	}
	w.gather()
	if err := w.renewBuffer(); err != nil {
		return false, err
	}
	before := w.log.segments.End()
	if err := w.write(); err != nil {
		return false, vfs.WrapDiskFull(err)
	}
	if w.joinFrame(before, true) {
		return true, nil
	}
	w.withdraw()
	switch {
	case len(w.entries) > 0:
		err = w.syncSegment()
	case w.wal.bypass:
		err = w.leaveWAL()
	}
	if err == nil {
		err = w.recordCommit()
	}
	if err == nil {
		w.respond()
	}
	return false, err
}

// syncSegment syncs the segment and advances the recovery point. That much is done even after
// vfs.ErrDiskFull, which comes from the index.
func (w *Writer) syncSegment() error {
	err := vfs.WrapDiskFull(w.log.segments.Sync())
	if err != nil && !errors.Is(err, vfs.ErrDiskFull) {
		return err
	}
	if err := w.advanceRecoveryPoint(); err != nil {
		return err
	}
	w.releaseWAL()
	return err
}

// respond delivers the responses of a flush that is durable. A flush for a checkpoint has no messages.
func (w *Writer) respond() {
	if len(w.flushing) > 0 {
		w.sink.Flushed(w.responses, w.rolled())
	}
	clear(w.entries)
	clear(w.responses)
	clear(w.wal.record.Data)
	w.gathered, w.wal.bypass = false, false
}

// recordVotes durably records the new terms and votes of writers with one sync. After an error none
// counts as recorded.
func recordVotes(state *statefile.File, writers ...*Writer) error {
	var end statefile.Position
	for _, w := range writers {
		term, vote, _ := w.newVote()
		position, err := state.SetVote(w.log.group, term, vote)
		if err != nil {
			// The earlier votes are in the table, where a reopened log takes them for durable.
			return cmp.Or(state.Sync(end), err)
		}
		end = position
	}
	if err := state.Sync(end); err != nil {
		return err
	}
	for _, w := range writers {
		w.term, w.vote, _ = w.newVote()
	}
	return nil
}

// rolled returns the first indexes of the existing segments that were started since the last call.
func (w *Writer) rolled() []seglog.Index {
	newest := w.log.segments.End().Segment
	if newest == w.segment {
		return nil
	}
	var started []seglog.Index
	for _, s := range w.log.segments.Segments() {
		if s.First > w.segment {
			started = append(started, s.First)
		}
	}
	w.segment = newest
	return started
}

// advanceRecoveryPoint moves the recovery point to the flushed end of the log, now or on schedule.
// On a full disk the older one stays.
func (w *Writer) advanceRecoveryPoint() error {
	end := w.log.segments.End()
	if w.bytesSinceCheckpoint >= checkpointBytes {
		_, err := w.flushers.state.SetRecoveryPoint(w.log.group, end)
		if err == nil {
			w.bytesSinceCheckpoint = 0
			return nil
		}
		if !errors.Is(err, vfs.ErrDiskFull) {
			return err
		}
	}
	w.flushers.checkpointer.schedule(w.log.group, end)
	return nil
}
