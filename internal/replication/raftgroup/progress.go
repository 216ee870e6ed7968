package raftgroup

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// ReplicaProgress is a leader's view of one member of its Raft group.
type ReplicaProgress struct {
	ID seglog.ReplicaID
	// Learner is false for the voters of both sets of a joint configuration.
	Leader, Learner bool
	// Match is the last entry that the replica is known to have fsynced, or 0.
	Match seglog.Index
	// BytesBehind estimates the size of the leader's stored entries after Match.
	BytesBehind int64
	// LastContact is the time of the replica's last message, and LastCaughtUp the last time at which
	// it had the whole log. They are zero if that has not happened in this term.
	LastContact, LastCaughtUp time.Time
}

// Progress implements Member.
func (l *Loop[S]) Progress(context.Context) ([]ReplicaProgress, error) {
	return nil, errors.ErrUnsupported
}
