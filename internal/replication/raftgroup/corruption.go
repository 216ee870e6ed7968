package raftgroup

import (
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// othersHave reports whether err is corruption in entry i, and other replicas have that entry
// because it is committed. The leader then stays online: the read has marked its log as Corrupt, so
// it transfers leadership, and its successor sends the entry.
//
// An uncommitted entry may have no other copy, and no follower could catch up to take over. Its
// loss takes the leader offline, which lets the others elect one of them.
func (c *Core) othersHave(i seglog.Index, err error) bool {
	_, corrupt := errors.AsType[*seglog.CorruptionError](err)
	return corrupt && i <= c.applied
}

// leaveToCatchUp stops Raft's reads for the followers that lack entry i, which is unreadable.
// Unlike Raft, catchUp backs off.
func (c *Core) leaveToCatchUp(i seglog.Index) {
	for k := range c.followers.peers {
		if v := &c.followers.peers[k]; v.id != uint64(c.id) && v.acked < i {
			c.fallBehind(v)
		}
	}
}

// withholdsSnapshot reports whether the oldest valid snapshot is after the log start offset, because
// an older one is corrupt. With it, v would count as a whole copy without having the first records.
// Meanwhile this leader counts as Corrupt, so that another one takes over.
func (c *Core) withholdsSnapshot(now time.Time, v *peerProgress) bool {
	retained, start := c.log.RetainedFrom(), c.sm.LogStart()
	if !slices.ContainsFunc(c.log.Segments().Segments(), func(s seglog.SegmentInfo) bool { return s.First == retained && s.FirstOffset > start }) {
		return false
	}
	c.catchUp.withheld = true
	if suppressed, ok := c.catchUp.lossLog.Allow(now); ok {
		c.logger.Warn("no valid snapshot at the log start offset; follower has to wait", "follower", nodeOf(v.id), "suppressed", suppressed)
	}
	return true
}
