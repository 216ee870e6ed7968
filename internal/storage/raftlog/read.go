package raftlog

import (
	"cmp"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// This file reads the files of a Raft group that is not open as OpenGroup would, and changes
// nothing.

// ReadGroup returns the newest valid snapshot of a Raft group that is not open, and calls visit
// with the entries after it in order, up to the first corruption. visit gets the header of a batch
// or the whole payload of a frame, valid only during the call; an error from it aborts the read.
// ReadGroup changes nothing, so the state file may come from statefile.Read.
func ReadGroup(cfg Config, visit func(seglog.Entry) error) (snapshot.Snapshot, error) {
	found, err := findSnapshots(cfg)
	if err == nil {
		_, err = inspectFrom(cfg, found.newest, visit)
	}
	if err != nil {
		return snapshot.Snapshot{}, fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	return found.newest, nil
}

// inspectFrom inspects the log as OpenGroup would read it from snap. It visits the entries after
// snap in order, up to the end or the first corruption. An unreadable page is an error, because
// the log may have more entries at the next read.
func inspectFrom(cfg Config, snap snapshot.Snapshot, visit func(seglog.Entry) error) (seglog.Inspection, error) {
	known, _ := cfg.State.Group(cfg.Identity.Group)
	log, err := inspectWithPoint(cfg, snap, known.RecoveryPoint, visit)
	return log, cmp.Or(err, log.ReadErr)
}

// inspectWithPoint is inspectFrom with any recovery point. An unreadable page is only a finding.
func inspectWithPoint(cfg Config, snap snapshot.Snapshot, point seglog.RecoveryPoint, visit func(seglog.Entry) error) (seglog.Inspection, error) {
	next := snap.Index + 1
	return seglog.Inspect(cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: point, SameBoot: cfg.SameBoot, From: next,
		Visit: func(index raftid.Index, e seglog.Entry, _ batch.Header) error {
			if index != next { // the entry follows corruption
				return nil
			}
			next++
			return visit(e)
		},
	})
}

// End describes the last entry of a log, and the membership after it.
type End struct {
	Index   raftid.Index
	Term    batch.Term
	Members snapshot.Members
}

// ReadEnd returns the end of the log of a Raft group that is not open. It changes nothing.
func ReadEnd(cfg Config) (last End, _ error) {
	var changes memberChanges
	snap, err := ReadGroup(cfg, func(e seglog.Entry) error {
		last.Index, last.Term = last.Index+1, e.Term
		return changes.add(e)
	})
	if err != nil {
		return End{}, err
	}
	last.Index, last.Term = snap.Index+last.Index, max(snap.Term, last.Term)
	last.Members, err = changes.applyTo(snap.Members)
	return last, err
}

// memberChanges collects the membership changes in a part of a log.
type memberChanges []*pb.ConfChangeV2

// add must be called with each entry, in order.
func (c *memberChanges) add(e seglog.Entry) error {
	if e.Kind != seglog.KindConfChangeV2 {
		return nil
	}
	change, err := snapshot.DecodeChange(e.Data)
	*c = append(*c, change)
	return err
}

func (c *memberChanges) applyTo(m snapshot.Members) (_ snapshot.Members, err error) {
	for _, change := range *c {
		if m, err = m.After(change); err != nil {
			break
		}
	}
	return m, err
}

// ReadCommitted calls visit for the entries after the newest snapshot of a Raft group that the
// state file records as committed. It returns that snapshot, and fails if one of them is
// unreadable. It changes nothing.
func ReadCommitted(cfg Config, visit func(seglog.Entry) error) (snapshot.Snapshot, error) {
	found, err := findSnapshots(cfg)
	if err != nil {
		return snapshot.Snapshot{}, fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	recorded, _ := cfg.State.Group(cfg.Identity.Group)
	last := found.newest.Index
	_, err = inspectFrom(cfg, found.newest, func(e seglog.Entry) error {
		last++
		if last > recorded.Commit {
			return nil
		}
		return visit(e)
	})
	if err == nil && last < recorded.Commit {
		err = fmt.Errorf("committed entry %d is unreadable", last+1)
	}
	if err != nil {
		return snapshot.Snapshot{}, fmt.Errorf("read group %d: %w", cfg.Identity.Group, err)
	}
	return found.newest, nil
}

// ReadCommittedMembers returns the membership after the entries of ReadCommitted, which is the one
// with which the replica starts.
func ReadCommittedMembers(cfg Config) (snapshot.Members, error) {
	var changes memberChanges
	snap, err := ReadCommitted(cfg, changes.add)
	if err != nil {
		return snapshot.Members{}, err
	}
	return changes.applyTo(snap.Members)
}

// checkOpenable returns the error that OpenGroup would return for the segments if snap were the
// newest valid snapshot, with the given entry in the state file and the given prefix.
func checkOpenable(cfg Config, snap snapshot.Snapshot, recorded statefile.GroupState, p prefix.Inspection) error {
	found := logSummary{term: snap.Term, logStart: snap.LogStart, cleanPoint: p.CleanPoint, keysEnd: p.KeysEnd}
	if p.ManifestLost { // which is an error already, and no reason to change the log
		found.keysEnd = snap.KeysNeeded
	}
	log, err := inspectWithPoint(cfg, snap, recorded.RecoveryPoint, func(e seglog.Entry) error {
		found.term, found.logStart = e.Term, max(found.logStart, logStartOf(e))
		return nil
	})
	if err == nil {
		err = log.FirstCorruption()
	}
	if err != nil {
		return err
	}
	found.segments, found.last = log.Segments, endOf(log.Segments)
	return validateGroup(cfg.Dir, snap, recorded, found)
}

// endOf returns the index of the last entry in segments.
func endOf(segments []seglog.SegmentInfo) raftid.Index {
	if len(segments) == 0 {
		return 0
	}
	last := segments[len(segments)-1]
	return last.First + raftid.Index(last.Entries) - 1
}
