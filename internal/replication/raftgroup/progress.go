package raftgroup

import (
	"context"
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
	// BytesBehind estimates the size of the leader's stored entries after Match, and of the prefix
	// files that the replica is yet to get.
	BytesBehind int64
	// LastContact is the time of the replica's last message, and LastCaughtUp the last time at which
	// it had the whole log. They are zero if that has not happened in this term.
	LastContact, LastCaughtUp time.Time
}

// Progress implements Member.
func (l *Loop[S]) Progress(ctx context.Context) ([]ReplicaProgress, error) {
	return callLoop(ctx, l, func(now time.Time, done func([]ReplicaProgress, error)) { done(l.core.progress(now)) })
}

func (c *Core) progress(now time.Time) (all []ReplicaProgress, _ error) {
	if c.offline != nil {
		return nil, c.OfflineError()
	}
	if !c.CaughtUp() {
		return nil, ErrNotLeader
	}
	c.UpdateISR(now)
	segments := c.log.Segments().Segments()
	for _, v := range c.followers.peers {
		p := ReplicaProgress{
			ID: seglog.ReplicaID(v.id), Leader: v.id == uint64(c.id), Learner: v.learner, Match: v.match,
			BytesBehind: bytesAfter(segments, v.match) + c.prefixBytesBehind(&v), LastContact: v.heardAt, LastCaughtUp: v.caughtUpAt,
		}
		if p.Leader {
			p.BytesBehind, p.LastContact = 0, now
		}
		all = append(all, p)
	}
	return all, nil
}

// bytesAfter estimates the size of the entries after an index without a disk read, as if all entries
// of a segment had the same size.
func bytesAfter(segments []seglog.SegmentInfo, index seglog.Index) (bytes int64) {
	for _, s := range segments {
		if end := s.First + seglog.Index(s.Entries); s.Entries > 0 && end > index+1 {
			bytes += s.Bytes * int64(end-max(s.First, index+1)) / int64(s.Entries)
		}
	}
	return bytes
}
