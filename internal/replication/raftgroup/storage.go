package raftgroup

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// storage is the log as Raft sees it. Raft panics when its storage fails, so storage remembers the
// error to distinguish an unreadable file from a bug.
//
// A leader's Raft gets from it only what followers that keep up need; catchUp sends the rest.
type storage struct {
	*raftlog.Log
	core   *Core // nil until Raft has started
	failed error
	// inReady is set while Raft asks for entries to apply.
	inReady bool
}

func (s *storage) beginReady() {
	s.inReady = true
	s.BeginReady()
}

func (s *storage) endReady() {
	s.inReady = false
	s.EndReady()
}

// leads reports whether Raft is the leader of the term that the Core knows. The Core learns of a
// change only from the next Ready.
func (s *storage) leads() bool {
	if s.core == nil || !s.core.IsReplicated() || s.core.termStart == 0 || s.inReady {
		return false
	}
	status := s.core.node.BasicStatus()
	return status.RaftState == raft.StateLeader && status.GetTerm() == uint64(s.core.term)
}

// Entries implements raft.Storage. Raft sends an empty append if a leader gets no entries.
func (s *storage) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	if !s.leads() {
		entries, err := s.Log.Entries(lo, hi, maxSize)
		return entries, s.record(err)
	}

	// Old entries may have to come from the disk, which would delay the producers.
	if !s.core.mayReadOnLoop(raftid.Index(lo)) {
		return nil, nil
	}

	entries, err := s.ReadEntries(raftid.Index(lo), raftid.Index(hi), int(min(maxSize, maxMessageBytes)))
	if s.core.othersHave(raftid.Index(lo), err) {
		s.core.leaveToCatchUp(raftid.Index(lo))
		return nil, nil
	}
	return entries, s.record(err)
}

// Term implements raft.Storage. Raft sends nothing after an entry whose term is unavailable, and
// does not commit it; such an entry is of an earlier term.
func (s *storage) Term(i uint64) (uint64, error) {
	if !s.leads() {
		term, err := s.Log.Term(i)
		return term, s.record(err)
	}

	// A leader's loop reads no term from the disk. loadTerm does that in the background.
	if term, ok := s.core.knownTerm(raftid.Index(i)); ok {
		return term, nil
	}
	return 0, raft.ErrUnavailable
}

// Snapshot implements raft.Storage. Raft calls it when it cannot send entries to a follower.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	s.core.catchUp.active = true
	return nil, raft.ErrSnapshotTemporarilyUnavailable
}

// record remembers the first error that Raft does not expect.
func (s *storage) record(err error) error {
	if err != nil && s.failed == nil && !errors.Is(err, raft.ErrCompacted) && !errors.Is(err, raft.ErrUnavailable) {
		s.failed = err
	}
	return err
}

// guard runs a call into Raft and returns its error or the storage's. After a storage error Raft's
// state is unusable, and no further call is made.
func (s *storage) guard(call func() error) (err error) {
	if s.failed != nil {
		return s.failed
	}

	defer func() {
		if s.failed == nil {
			return // any other panic propagates
		}
		recover()
		err = s.failed
	}()
	return call()
}

// othersHave reports whether err is corruption in entry i, and other replicas have that entry
// because it is committed. The leader then stays online: the read has marked its log as Corrupt, so
// it transfers leadership, and its successor sends the entry.
//
// An uncommitted entry may have no other copy, and no follower could catch up to take over. Its
// loss takes the leader offline, which lets the others elect one of them.
func (c *Core) othersHave(i raftid.Index, err error) bool {
	_, corrupt := errors.AsType[*seglog.CorruptionError](err)
	return corrupt && i <= c.applied
}

// leaveToCatchUp stops Raft's reads for the followers that lack entry i, which is unreadable.
// Unlike Raft, catchUp backs off.
func (c *Core) leaveToCatchUp(i raftid.Index) {
	for k := range c.followers.peers {
		if v := &c.followers.peers[k]; v.id != uint64(c.id) && v.acked < i {
			c.fallBehind(v)
		}
	}
}

// maxTermRuns limits the runs that a leader remembers. Each lagging follower needs one at a time.
const maxTermRuns = 16

// storedTerms holds what a leader knows about the terms of its entries. Raft asks for the term
// before a follower's next entry at every heartbeat, which in a sealed segment is a disk read.
type storedTerms struct {
	runs    []raftlog.TermRun // oldest first
	loading bool
	err     error // of the last load
	// retryAt is the earliest time of a load after one that found corruption.
	retryAt time.Time
}

// add remembers the part of run up to stable, the result of stableIndex before run was read.
func (t *storedTerms) add(run raftlog.TermRun, stable raftid.Index) {
	run.Last = min(run.Last, stable)
	if len(t.runs) == maxTermRuns {
		t.runs = slices.Delete(t.runs, 0, 1)
	}
	t.runs = append(t.runs, run)
}

// stableIndex returns an index up to which the disk is known to hold this leader's entries. A
// replica can be elected before its last writes are done, and the disk may then lack later entries
// or hold those that they replace.
func (c *Core) stableIndex() raftid.Index { return max(c.applied, c.followers.flushed) }

// knownTerm returns the term of a leader's stored entry if that takes no disk read.
func (c *Core) knownTerm(i raftid.Index) (term uint64, ok bool) {
	if i >= c.termStart {
		return uint64(c.term), true
	}

	t := &c.followers.terms
	for _, run := range t.runs {
		if run.First <= i && i <= run.Last {
			return uint64(run.Term), true
		}
	}

	run, ok := c.log.KnownTermRun(i)
	if ok && run.First < run.Last && i <= c.stableIndex() {
		t.add(run, c.stableIndex())
	}
	return uint64(run.Term), ok
}

// loadTerm reads the term of entry i in the background unless it is known, so that Raft can probe
// there after the next heartbeat. It leaves an entry above stableIndex to a later call. It returns
// the error of an earlier load.
func (c *Core) loadTerm(i raftid.Index) error {
	t := &c.followers.terms
	stable := c.stableIndex()
	if _, known := c.knownTerm(i); known || i > stable || t.loading || t.err != nil || c.now.Before(t.retryAt) {
		return t.err
	}

	t.loading = true
	log := c.log
	term := c.term
	c.catchUp.background(func() task {
		run, err := log.ReadTermRun(i)
		return func(now time.Time) {
			// The log may have been truncated in a later term.
			if c.term != term {
				return
			}

			t.loading = false
			switch {
			case err == nil:
				t.add(run, stable)
			case c.othersHave(i, err):
				t.retryAt = now.Add(maxUrgentLossBackoff)
			case !errors.Is(err, raft.ErrCompacted):
				t.err = err
			}
		}
	})
	return nil
}
