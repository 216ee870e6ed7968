package raftgroup

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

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
func (t *storedTerms) add(run raftlog.TermRun, stable seglog.Index) {
	run.Last = min(run.Last, stable)
	if len(t.runs) == maxTermRuns {
		t.runs = slices.Delete(t.runs, 0, 1)
	}
	t.runs = append(t.runs, run)
}

// stableIndex returns an index up to which the disk is known to hold this leader's entries. A replica
// can be elected before its last writes are done, and the disk may then lack later entries or hold
// those that they replace.
func (c *Core) stableIndex() seglog.Index { return max(c.applied, c.followers.flushed) }

// knownTerm returns the term of a leader's stored entry if that takes no disk read.
func (c *Core) knownTerm(i seglog.Index) (term uint64, ok bool) {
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
func (c *Core) loadTerm(i seglog.Index) error {
	t, stable := &c.followers.terms, c.stableIndex()
	if _, known := c.knownTerm(i); known || i > stable || t.loading || t.err != nil || c.now.Before(t.retryAt) {
		return t.err
	}
	t.loading = true
	log, term := c.log, c.term
	c.catchUp.background(func() task {
		run, err := log.ReadTermRun(i)
		return func(now time.Time) {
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
