package raftgroup

import (
	"errors"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// storage is the log as Raft sees it. Raft panics when its storage fails, so storage remembers the
// error to distinguish an unreadable file from a bug.
//
// A leader's Raft gets from it only what followers that keep up need; package catchup sends the
// rest.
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
	if s.core.catchUp.OthersHave(raftid.Index(lo), err) {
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

	// A leader's loop reads no term from the disk. Catch-up does that in the background.
	if term, ok := s.core.catchUp.KnownTerm(raftid.Index(i)); ok {
		return term, nil
	}
	return 0, raft.ErrUnavailable
}

// Snapshot implements raft.Storage. Raft calls it when it cannot send entries to a follower.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	s.core.catchUp.Activate()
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

// leaveToCatchUp stops Raft's reads for the followers that lack entry i, which is unreadable.
func (c *Core) leaveToCatchUp(i raftid.Index) {
	for k := range c.followers.peers {
		if v := &c.followers.peers[k]; v.ID != uint64(c.id) {
			c.catchUp.Unreadable(&v.Follower, i)
		}
	}
}
