package raftlog

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// ReadCommitted calls visit for the entries after the newest snapshot of a Raft group that the state
// file records as committed. It returns that snapshot, and fails if one of them is unreadable. It
// changes nothing.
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
// with which the replica starts (invariant 12).
func ReadCommittedMembers(cfg Config) (snapshot.Members, error) {
	var changes memberChanges
	snap, err := ReadCommitted(cfg, changes.add)
	if err != nil {
		return snapshot.Members{}, err
	}
	return changes.applyTo(snap.Members)
}
