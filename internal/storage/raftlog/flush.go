package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// execute implements job.
func (w *Writer) execute(f *Flushers) {
	// A new vote is synced together with those of other groups. The writer then returns to the
	// queue for the rest of its flush.
	if _, _, changed := w.newVote(); changed && !f.stepped {
		w.skipFrame()
		f.shareVoteSync(w)
		return
	}

	handedOff, err := w.flush()
	if !handedOff {
		f.finishFlush(w, err)
	}
}

// flush executes w.flushing: it makes the vote and the entries durable, and only then delivers the
// responses, after those of all earlier flushes.
//
// If handedOff is true, the caller no longer owns the writer. Either a WAL frame takes the place of
// the sync and delivers the responses, or the flush waits for the frames of earlier ones. After
// that wait, and after vfs.ErrDiskFull, flush resumes where it stopped.
func (w *Writer) flush() (handedOff bool, err error) {
	// The vote is durable before the entries are written. A log whose last term is above the
	// recorded one has lost a vote, and does not open.
	if _, _, changed := w.newVote(); changed {
		if err := recordVotes(w.flushers.state, w); err != nil {
			return false, err
		}
	}
	w.unpackMessages()

	// Earlier flushes may still be in WAL frames, and only a plain append may overlap them. A roll,
	// truncation or install syncs the segment and may void their records, so it waits before it
	// writes. So does a flush that is known to bypass the WAL. One that resumes after such a wait
	// passes here too, and gets any error that was kept for it.
	if len(w.changes) > 0 || w.wal.bypass {
		if waits, err := w.awaitFrames(nil); waits || err != nil {
			return waits, err
		}
	}

	if err := w.renewBuffer(); err != nil {
		return false, err
	}
	before := w.log.segments.End()
	if err := w.write(); err != nil {
		return false, vfs.WrapDiskFull(err)
	}

	// A small append ends here: its frame makes it durable and delivers the responses.
	appends := len(w.entries) > 0
	if w.joinFrame(before, true) {
		w.hasAppended.Store(true)
		return true, nil
	}

	// A plain append has skipped the wait above, and may only now have turned out not to join a
	// frame. It waits here, because it must neither respond before the earlier flushes nor release
	// the WAL while they are in it.
	w.skipFrame()
	if waits, err := w.awaitFrames(nil); waits || err != nil {
		return waits, err
	}

	// The sync also covers the earlier flushes that no frame has made durable. A flush without
	// entries otherwise needs none, since it was queued after the writes that it depends on.
	switch {
	case appends || len(w.wal.logged) > 0:
		err = w.syncForResponses()
	case w.wal.bypass:
		// A checkpoint may be waiting for this segment.
		err = w.leaveWAL()
	}
	if err != nil {
		return false, err
	}
	if appends {
		w.hasAppended.Store(true)
	}

	// The commit of a membership entry is recorded after the entry and before any response, so
	// that a restart cannot return to an earlier membership.
	if err := w.recordCommit(); err != nil {
		return false, err
	}

	w.checkWritten(w.log.segments.LastIndex())
	w.respond()
	return false, nil
}

// syncForResponses is syncSegment for a flush whose responses wait for it. Small appends get here
// if the WAL is off or has no space, and background work must make way for them too.
func (w *Writer) syncForResponses() error {
	if pacer := w.flushers.pacer; w.size+w.wal.bytes < defaultLargeFlushBytes {
		defer pacer.ObserveSync(pacer.Now())
	}
	return w.syncSegment()
}

// syncSegment syncs the segment and advances the recovery point. That much is done even after
// vfs.ErrDiskFull, which comes from the index.
func (w *Writer) syncSegment() error {
	err := vfs.WrapDiskFull(w.log.segments.Sync())
	if err != nil && !errors.Is(err, vfs.ErrDiskFull) {
		return err
	}

	// The recovery point is scheduled first, because a checkpoint writes the scheduled ones before
	// it gives up the released records.
	if err := w.advanceRecoveryPoint(); err != nil {
		return err
	}
	w.releaseWAL()
	return err
}

// respond delivers the responses of a flush that is durable, after those of the stranded flushes. A
// flush for a checkpoint has no messages.
func (w *Writer) respond() {
	for _, l := range w.wal.logged {
		l.respond()
	}
	if len(w.flushing) > 0 {
		w.sink.Flushed(w.responses, w.rolled())
	}
}

// rolled returns the first indexes of the existing segments that were started since the last call.
func (w *Writer) rolled() []raftid.Index {
	newest := w.log.segments.End().Segment
	if newest == w.segment {
		return nil
	}

	var started []raftid.Index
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

	// A restart rewrites all that follows the recovery point, so a fast writer does not wait for
	// the recorder.
	if w.uncoveredBytes >= recoveryPointBytes {
		_, err := w.flushers.state.SetRecoveryPoint(w.log.group, end)
		if err == nil {
			w.uncoveredBytes = 0
			return nil
		}
		if !errors.Is(err, vfs.ErrDiskFull) {
			return err
		}
	}

	w.flushers.recorder.schedule(w.log.group, end)
	return nil
}

// write appends the remaining entries and executes each change at its position.
func (w *Writer) write() error {
	segments := w.log.segments
	for {
		end := len(w.entries)
		if len(w.changes) > 0 {
			end = w.changes[0].after
		}

		// A full disk may take only some of the entries, and the next attempt starts after those.
		last := segments.LastIndex()
		err := w.log.appendGated(w.entries[w.appended:end])
		w.appended += int(segments.LastIndex() - last)
		if err != nil || len(w.changes) == 0 {
			return err
		}

		if err := w.apply(w.changes[0]); err != nil {
			return err
		}
		w.changes = slices.Delete(w.changes, 0, 1)
	}
}

// apply executes one change. After vfs.ErrDiskFull it resumes where it stopped.
func (w *Writer) apply(c change) error {
	// A WAL record can describe only an append, so this flush has to sync its segment.
	w.wal.bypass = true
	if c.snap == nil && c.truncateFrom == 0 {
		return w.log.segments.Roll()
	}

	// A replay of the WAL would write the removed entries over those that replace them.
	err := w.syncAndVoidWALRecords()
	if err != nil {
		return err
	}

	// Cancel before the intent: a recovery point written after it would name removed data.
	w.flushers.recorder.cancel(w.log.group)
	if c.snap != nil {
		err = w.log.install(*c.snap)
	} else {
		err = w.log.truncateWithIntent(c.truncateFrom)
	}
	if err != nil {
		return fmt.Errorf("truncate log or install snapshot: %w", err)
	}

	// The sink may know segments that were removed, and an installed snapshot's segment needs no
	// report.
	w.segment = min(w.segment, w.log.segments.End().Segment)
	if c.snap != nil {
		w.segment = c.snap.Index + 1
	}
	return nil
}

var errGateClosed = fmt.Errorf("%w: the remaining space is kept for votes, metadata and deletion", vfs.ErrDiskFull)

// TakesSpace reports whether a full disk must refuse an entry: a produced one, or a mirror's learned
// idempotency keys. payload matters only for a frame.
func TakesSpace(kind seglog.Kind, payload []byte) bool {
	return kind.IsProduced() || kind == seglog.KindKeySettings && keyindex.LearnedBelow(payload) > 0
}

// appendGated appends entries like seglog.Log.Append, unless they include produced ones that
// Config.Gate refuses.
func (l *Log) appendGated(entries []seglog.Entry) error {
	var bytes int64
	for i := range entries {
		if TakesSpace(entries[i].Kind, entries[i].Data) {
			bytes += int64(len(entries[i].Data))
		}
	}

	// Only produced entries are gated: elections and deletions must work on a nearly full disk.
	gate := l.cfg.Gate
	if gate == nil || bytes == 0 {
		err := l.segments.Append(entries)
		if err == nil && gate != nil {
			l.batchesParked.Store(false) // a roll behind the batches may have hit the full disk
		}
		return err
	}

	if !gate.BeginWrite(bytes) {
		l.batchesParked.Store(true)
		return cmp.Or(l.segments.DiscardFailedWrite(), errGateClosed)
	}
	defer gate.EndWrite(bytes)

	err := vfs.WrapDiskFull(l.segments.Append(entries))
	l.batchesParked.Store(errors.Is(err, vfs.ErrDiskFull))
	return err
}

// BatchesParked reports whether batches wait for disk space, and with them all later writes of the
// Raft group. It is always false without Config.Gate. It is safe for concurrent use.
func (l *Log) BatchesParked() bool { return l.batchesParked.Load() }

// newVote returns the newest term and vote in w.flushing, and whether they are yet to be recorded.
// The commit index needs a record only at membership entries (commit.go): a single voter commits
// its whole log again, and otherwise the leader resends it.
func (w *Writer) newVote() (term, vote uint64, changed bool) {
	term = w.term
	vote = w.vote
	for _, m := range w.flushing {
		if m.GetTerm() != 0 {
			term = m.GetTerm()
			vote = m.GetVote()
		}
	}
	return term, vote, term != w.term || vote != w.vote
}

// onlyVotes reports whether w's next flush holds a vote or pre-vote and does not change the log.
// Such a flush skips the queue: if votes take longer than the spread of the election timeouts,
// every replica campaigns before it hears of the others, and no candidate wins.
func (w *Writer) onlyVotes() bool {
	if len(w.flushing) > 0 || len(w.pending) != 1 || changesLog(w.pending[0]) {
		return false
	}
	return slices.ContainsFunc(w.pending[0].GetResponses(), func(r *pb.Message) bool {
		return r.GetType() == pb.MsgVoteResp || r.GetType() == pb.MsgPreVoteResp
	})
}

// shareVoteSync records the vote of w, which the caller has taken from the queue, and then puts w
// back at the front. One flusher does that for all writers with a vote, while the others go on. So
// any number of elections share a sync, and a hung state file holds only one flusher.
func (f *Flushers) shareVoteSync(w *Writer) {
	f.mu.Lock()
	defer f.mu.Unlock()

	// If another flusher is recording votes, its next round includes this one.
	f.voting = append(f.voting, w)
	m := &f.meter
	if m.votingSince.Load() != 0 {
		return
	}

	for len(f.voting) > 0 {
		writers := f.voting
		f.voting = nil
		m.votingSince.Store(m.now.Load())

		f.mu.Unlock()
		err := recordVotes(f.state, writers...)
		if err != nil {
			for _, w := range writers {
				f.finishFlush(w, err)
			}
		}
		f.mu.Lock()

		// The writers have had their turn in the queue, so they continue at its front.
		if err == nil {
			m.record(m.since(&m.votingSince))
			voted := make([]job, len(writers))
			for i, w := range writers {
				w.flushingSince.Store(0)
				voted[i] = w
			}
			f.waiting = append(voted, f.waiting...)
			f.work.Broadcast()
		}
	}
	m.votingSince.Store(0)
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
