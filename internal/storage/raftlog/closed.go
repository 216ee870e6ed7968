package raftlog

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Closed is a Raft group that is not open. Its methods are the steps of OpenGroup, and the writes
// that OpenGroup must understand after a crash. Package offlinelog puts them in order, and other
// code should not need them.
type Closed Config

// Segments returns the configuration of the group's segments.
func (c Closed) Segments() seglog.Config { return Config(c).segments() }

// Prefix returns the configuration of the group's compacted prefix and key runs.
func (c Closed) Prefix() prefix.Config { return Config(c).prefix() }

// Snapshot reads the snapshot at index, and checks that it belongs to the group.
func (c Closed) Snapshot(index raftid.Index) (snapshot.Snapshot, error) {
	return readGroupSnapshot(Config(c), index)
}

// NewestSnapshot returns the snapshot from which OpenGroup would start.
func (c Closed) NewestSnapshot() (snapshot.Snapshot, error) {
	found, err := findSnapshots(Config(c))
	return found.newest, err
}

// ReadAfter visits the entries after snap as ReadGroup does.
func (c Closed) ReadAfter(snap snapshot.Snapshot, visit func(seglog.Entry) error) error {
	_, err := inspectFrom(Config(c), snap, visit)
	return err
}

// CheckOpenable returns the error that OpenGroup would return for the segments, given the newest
// valid snapshot and the prefix.
func (c Closed) CheckOpenable(snap snapshot.Snapshot, p prefix.Inspection) error {
	recorded, _ := c.State.Group(c.Identity.Group)
	if err := checkOpenable(Config(c), snap, recorded, p); err != nil {
		return err
	}
	return checkEndKnown(Config(c))
}

// CheckInstall returns the error that OpenGroup would return for a pending install of the snapshot
// at index.
func (c Closed) CheckInstall(index raftid.Index) error {
	_, err := readReceived(Config(c), index)
	return err
}

// RestoreKept writes and syncs the records that a replay of the WAL has kept for the group.
func (c Closed) RestoreKept() error { return restoreKept(Config(c)) }

// EnterTerm durably records the replica's vote for itself in a term, unless that is 0.
func (c Closed) EnterTerm(term uint64) error {
	if term == 0 {
		return nil
	}
	position, err := c.State.SetVote(c.Identity.Group, term, uint64(c.Identity.Replica))
	if err != nil {
		return err
	}
	return c.State.Sync(position)
}

// Append opens a group whose only member is this replica, and durably appends entries to it. It
// sets their terms, the offsets of batches and the versions of frames.
func (c Closed) Append(entries []seglog.Entry) error {
	l, _, err := OpenGroup(Config(c))
	if err != nil {
		return err
	}
	err = l.appendAlone(entries)
	if err == nil {
		err = l.recordEnd()
	}
	if err := errors.Join(err, l.Close()); err != nil {
		return fmt.Errorf("append to group %d: %w", l.group, vfs.WrapDiskFull(err))
	}
	return nil
}

// Amend opens a group that has a loss file for the duration of amend. That gets the newest
// snapshot, the index of the last entry, and a function like Append that does not move the recovery
// point.
func (c Closed) Amend(amend func(snap snapshot.Snapshot, last raftid.Index, add func([]seglog.Entry) error) error) error {
	l := &Log{cfg: Config(c), group: c.Identity.Group}
	_, err := l.load()
	if l.segments == nil {
		return err
	}
	if err == nil {
		err = amend(l.snap, l.segments.LastIndex(), l.appendAlone)
	}
	return errors.Join(err, l.Close())
}

// recordEnd durably raises the recovery point to the synced end of the log. A start then notices if
// the segment is replaced with a copy that lacks what was appended.
func (l *Log) recordEnd() error {
	position, err := l.cfg.State.SetRecoveryPoint(l.group, l.segments.End())
	if err != nil {
		return err
	}
	return l.cfg.State.Sync(position)
}

func (l *Log) appendAlone(entries []seglog.Entry) error {
	if !l.cfg.Alone && (!l.snap.Members.IsOnly(uint64(l.cfg.Identity.Replica)) || l.LastMembershipEntry() > 0) {
		return errors.New("group has several replicas")
	}
	if err := l.cutToLog(); err != nil {
		return err
	}
	term, err := l.segments.Term(l.segments.LastIndex())
	if err != nil {
		return err
	}
	for _, e := range entries {
		e.Term = term
		if e.Kind == seglog.KindBatch {
			batch.SetOffsetAndTerm(e.Data, l.segments.NextOffset(), term)
		} else {
			e.Version = payloadVersion
		}
		if err := l.segments.Append([]seglog.Entry{e}); err != nil {
			return err
		}
	}
	return l.segments.Sync()
}
