package raftlog

import (
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// change is an operation on the log between two entries of a flush: a truncation, a snapshot
// install or, if neither is set, a roll.
type change struct {
	after        int                // number of the flush's entries to append first
	truncateFrom seglog.Index       // first entry to remove, or 0
	snap         *snapshot.Snapshot // snapshot that replaces the whole log, or nil
}

// gather collects the entries, changes and responses of w.flushing.
func (w *Writer) gather() {
	if w.gathered {
		return
	}
	w.gathered = true
	w.entries, w.changes, w.responses = w.entries[:0], w.changes[:0], w.responses[:0]
	w.appended, w.size = 0, 0
	next := w.log.segments.LastIndex() + 1
	for _, m := range w.flushing {
		if m == nil {
			w.changes = append(w.changes, change{after: len(w.entries)})
			continue
		}
		if s := m.GetSnapshot(); s != nil {
			snap := w.decodeSnapshot(s)
			w.changes = append(w.changes, change{after: len(w.entries), snap: &snap})
			next = snap.Index + 1
		}
		w.commits.observe(m)
		next = w.gatherEntries(m.GetEntries(), next)
		w.responses = append(w.responses, m.GetResponses()...)
	}
	w.bytesSinceCheckpoint += w.size
}

// gatherEntries collects the entries of one message. next is the log's next index before them, and
// the result is the next index after them.
func (w *Writer) gatherEntries(entries []*pb.Entry, next seglog.Index) seglog.Index {
	for i, e := range entries {
		index := seglog.Index(e.GetIndex())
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
	snap, err := snapshot.Decode("received snapshot", s.GetData())
	meta, identity := s.GetMetadata(), w.log.cfg.Identity
	invariant.Check(err == nil, "snapshot of group %d was not verified: %v", w.log.group, err)
	invariant.Check(snap.Cluster == identity.Cluster && snap.Group == identity.Group &&
		uint64(snap.Index) == meta.GetIndex() && uint64(snap.Term) == meta.GetTerm(),
		"group %d received a snapshot of group %d, index %d, term %d labeled as index %d, term %d",
		identity.Group, snap.Group, snap.Index, snap.Term, meta.GetIndex(), meta.GetTerm())
	return snap.AsReceived()
}

// write appends the remaining entries and executes each change at its position.
func (w *Writer) write() error {
	segments := w.log.segments
	for {
		end := len(w.entries)
		if len(w.changes) > 0 {
			end = w.changes[0].after
		}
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
	w.wal.bypass = true
	if c.snap == nil && c.truncateFrom == 0 {
		return w.log.segments.Roll()
	}
	err := w.fenceWAL()
	if err != nil {
		return err
	}
	// Cancel before the intent: a recovery point written after it would name removed data.
	w.flushers.checkpointer.cancel(w.log.group)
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
