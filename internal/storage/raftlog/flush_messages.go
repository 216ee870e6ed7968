package raftlog

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// This file follows the messages of a flush: takePending assigns them, unpackMessages turns them
// into work, checkWritten confirms that the work is done, and endFlush forgets them.

// takePending makes the first n pending messages those of the current flush. Nothing else adds to
// w.flushing. The caller must hold flushers.mu.
//
// A flush that has messages takes no more, because it resumes where it stopped. One that has none,
// such as a checkpoint's, has made no progress to keep, even if it was parked.
func (w *Writer) takePending(n int) {
	if len(w.flushing) > 0 {
		return
	}
	w.flushing = append(w.flushing, w.pending[:n]...)
	w.pending = slices.Delete(w.pending, 0, n)
}

// change is an operation on the log between two entries of a flush: a truncation, a snapshot
// install or, if neither is set, a roll.
type change struct {
	after        int                // number of the flush's entries to append first
	truncateFrom raftid.Index       // first entry to remove, or 0
	snap         *snapshot.Snapshot // snapshot that replaces the whole log, or nil
}

// unpackMessages collects the entries, changes and responses of w.flushing.
func (w *Writer) unpackMessages() {
	// A flush that resumes keeps its progress.
	if w.unpacked == len(w.flushing) {
		return
	}
	w.unpacked = len(w.flushing)

	next := w.log.segments.LastIndex() + 1
	for _, m := range w.flushing {
		if m == nil { // Roll
			w.changes = append(w.changes, change{after: len(w.entries)})
			continue
		}

		if s := m.GetSnapshot(); s != nil {
			snap := w.decodeSnapshot(s)
			w.changes = append(w.changes, change{after: len(w.entries), snap: &snap})
			next = snap.Index + 1
		}

		w.commits.observe(m)
		next = w.unpackEntries(m.GetEntries(), next)
		w.responses = append(w.responses, m.GetResponses()...)
	}
	w.uncoveredBytes += w.size

	// A consumer may come to the leader at any time, and ask for batches from a while ago.
	if slices.ContainsFunc(w.responses, isLeadersAppend) {
		w.log.segments.UsePageCache()
	}
}

// isLeadersAppend reports whether a response is the one by which a leader acknowledges entries to
// itself.
func isLeadersAppend(r *pb.Message) bool {
	return r.GetType() == pb.MsgAppResp && r.GetTo() == r.GetFrom()
}

// unpackEntries collects the entries of one message. next is the log's next index before them, and
// the result is the next index after them.
func (w *Writer) unpackEntries(entries []*pb.Entry, next raftid.Index) raftid.Index {
	for i, e := range entries {
		index := raftid.Index(e.GetIndex())

		// Raft has no message for a truncation. It sends entries that overlap the log.
		if i == 0 && index < next {
			w.changes = append(w.changes, change{after: len(w.entries), truncateFrom: index})
			next = index
		}

		invariant.Check(index == next, "group %d stores entry %d, expected %d", w.log.group, index, next)
		next++
		w.entries = append(w.entries, toLog(e))
		w.size += int64(len(e.GetData()))
	}
	return next
}

// decodeSnapshot decodes a Raft snapshot that the receiver has already verified.
func (w *Writer) decodeSnapshot(s *pb.Snapshot) snapshot.Snapshot {
	snap, err := snapshot.Decode("received snapshot", s.GetData(), w.log.Schema())
	meta := s.GetMetadata()
	identity := w.log.cfg.Identity
	invariant.Check(err == nil, "snapshot of group %d was not verified: %v", w.log.group, err)
	invariant.Check(snap.Cluster == identity.Cluster && snap.Group == identity.Group &&
		uint64(snap.Index) == meta.GetIndex() && uint64(snap.Term) == meta.GetTerm(),
		"group %d received a snapshot of group %d, index %d, term %d labeled as index %d, term %d",
		identity.Group, snap.Group, snap.Index, snap.Term, meta.GetIndex(), meta.GetTerm())
	return snap.AsReceived()
}

// checkWritten panics unless all messages of the current flush have been executed. It must precede
// their responses. last is the log's last index.
//
// The check reads the messages themselves, so that it does not depend on unpackMessages. A dropped
// message would not only lack its own response: Raft acknowledges its entries with any later one.
func (w *Writer) checkWritten(last raftid.Index) {
	var entries, responses int
	want := last
	for _, m := range w.flushing {
		entries += len(m.GetEntries())
		responses += len(m.GetResponses())
		if n := len(m.GetEntries()); n > 0 {
			want = raftid.Index(m.GetEntries()[n-1].GetIndex())
		} else if s := m.GetSnapshot(); s != nil {
			want = raftid.Index(s.GetMetadata().GetIndex())
		}
	}

	_, _, votes := w.newVote()
	if last != want || w.appended != entries || len(w.responses) != responses || len(w.changes) > 0 || votes {
		invariant.Bug("group %d acknowledges an incomplete flush: last index %d of %d, %d of %d entries, "+
			"%d of %d responses, %d changes left, unrecorded vote: %t",
			w.log.group, last, want, w.appended, entries, len(w.responses), responses, len(w.changes), votes)
	}
}

// endFlush forgets the current flush, which is complete. The caller must hold flushers.mu.
func (w *Writer) endFlush() {
	clear(w.flushing)
	clear(w.entries)
	clear(w.responses)
	w.flushing = w.flushing[:0]
	w.entries = w.entries[:0]
	w.responses = w.responses[:0]

	w.unpacked = 0
	w.appended = 0
	w.size = 0
	w.flushingSince.Store(0)
	w.wal.bypass = false
}
