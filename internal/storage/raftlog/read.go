package raftlog

import (
	"sort"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file holds the reads for other replicas. All of them are safe for concurrent use.

// RetainedFrom returns the first entry that can be sent to another replica. A replica that needs an
// earlier one must get Snapshot.
func (l *Log) RetainedFrom() seglog.Index { return l.snapshots.oldest() + 1 }

// ReadEntries returns at least one of the stored entries in [lo, hi), and more as far as they are
// in the same segment and fit into maxBytes. Unlike Entries it returns all that it reads. The error
// is raft.ErrCompacted if the entries were removed.
func (l *Log) ReadEntries(lo, hi seglog.Index, maxBytes int) ([]*pb.Entry, error) {
	run, err := l.segments.Entries(lo, hi, int64(maxBytes))
	if err != nil {
		return nil, l.readError("read entry", uint64(lo), err)
	}
	entries := make([]*pb.Entry, len(run))
	for i, entry := range run {
		entries[i] = fromLog(lo+seglog.Index(i), entry)
	}
	return entries, nil
}

// TermRun says that the entries from First to Last have Term.
type TermRun struct {
	First, Last seglog.Index
	Term        batch.Term
}

// KnownTermRun returns a run that includes entry i, if that takes no disk read: in the active
// segment, at the end of a segment, and in a segment within which the term does not change.
func (l *Log) KnownTermRun(i seglog.Index) (_ TermRun, ok bool) {
	segments := l.segments.Segments()
	k := sort.Search(len(segments), func(k int) bool { return segments[k].First > i })
	if k == len(segments) {
		term, err := l.segments.Term(i)
		return TermRun{i, i, term}, err == nil
	}
	end := segments[k]
	run := TermRun{end.First - 1, end.First - 1, end.PreviousTerm}
	if k > 0 && segments[k-1].PreviousTerm == run.Term {
		run.First = segments[k-1].First - 1
	}
	return run, run.First <= i
}

// ReadTermRun returns the run of entry i within its segment, by binary search on disk. It fails
// like Term for entry i; another unreadable entry only shortens the run.
func (l *Log) ReadTermRun(i seglog.Index) (TermRun, error) {
	term, err := l.Term(uint64(i))
	if err != nil {
		return TermRun{}, err
	}
	differs := func(other seglog.Index) bool {
		t, err := l.Term(uint64(other))
		return err != nil || t != term
	}
	run := TermRun{i, i, batch.Term(term)}
	for _, s := range l.segments.Segments() {
		if end := s.First + seglog.Index(s.Entries); s.First <= i && i < end {
			run.First -= seglog.Index(sort.Search(int(i-s.First), func(n int) bool { return differs(i - 1 - seglog.Index(n)) }))
			run.Last += seglog.Index(sort.Search(int(end-1-i), func(n int) bool { return differs(i + 1 + seglog.Index(n)) }))
		}
	}
	return run, nil
}
