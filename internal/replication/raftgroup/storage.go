package raftgroup

import (
	"errors"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// storage is the log as Raft sees it. Raft panics when its storage fails, so storage remembers the
// error to distinguish an unreadable file from a bug.
type storage struct {
	*raftlog.Log
	failed error
}

// Entries implements raft.Storage.
func (s *storage) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	entries, err := s.Log.Entries(lo, hi, maxSize)
	return entries, s.record(err)
}

// Term implements raft.Storage.
func (s *storage) Term(i uint64) (uint64, error) {
	term, err := s.Log.Term(i)
	return term, s.record(err)
}

// Snapshot implements raft.Storage.
func (s *storage) Snapshot() (*pb.Snapshot, error) {
	snapshot, err := s.Log.Snapshot()
	return snapshot, s.record(err)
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
