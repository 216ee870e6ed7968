package catchup

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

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
func (s *Sender) stableIndex() raftid.Index {
	at := s.leader.Position()
	return max(at.Applied, at.Flushed)
}

// KnownTerm returns the term of a leader's stored entry if that takes no disk read.
func (s *Sender) KnownTerm(i raftid.Index) (term uint64, ok bool) {
	if at := s.leader.Position(); i >= at.TermStart {
		return uint64(at.Term), true
	}

	t := &s.terms
	for _, run := range t.runs {
		if run.First <= i && i <= run.Last {
			return uint64(run.Term), true
		}
	}

	run, ok := s.cfg.Log.KnownTermRun(i)
	if ok && run.First < run.Last && i <= s.stableIndex() {
		t.add(run, s.stableIndex())
	}
	return uint64(run.Term), ok
}

// loadTerm reads the term of entry i in the background unless it is known, so that Raft can probe
// there after the next heartbeat. It leaves an entry above stableIndex to a later call. It returns
// the error of an earlier load.
func (s *Sender) loadTerm(now time.Time, i raftid.Index) error {
	t := &s.terms
	stable := s.stableIndex()
	if _, known := s.KnownTerm(i); known || i > stable || t.loading || t.err != nil || now.Before(t.retryAt) {
		return t.err
	}

	t.loading = true
	log := s.cfg.Log
	term := s.leader.Position().Term
	s.cfg.Jobs.Run(func() task {
		run, err := log.ReadTermRun(i)
		return func(now time.Time) {
			// The log may have been truncated in a later term.
			if s.leader.Position().Term != term {
				return
			}

			t.loading = false
			switch {
			case err == nil:
				t.add(run, stable)
			case s.OthersHave(i, err):
				t.retryAt = now.Add(maxUrgentLossBackoff)
			case !errors.Is(err, raft.ErrCompacted):
				t.err = err
			}
		}
	})
	return nil
}

// OthersHave reports whether err is corruption in entry i, and other replicas have that entry
// because it is committed. The leader then stays online: the read has marked its log as Corrupt, so
// it transfers leadership, and its successor sends the entry.
//
// An uncommitted entry may have no other copy, and no follower could catch up to take over. Its
// loss takes the leader offline, which lets the others elect one of them.
func (s *Sender) OthersHave(i raftid.Index, err error) bool {
	_, corrupt := errors.AsType[*seglog.CorruptionError](err)
	return corrupt && i <= s.leader.Position().Applied
}
