package raftgroup

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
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

// withholdsSnapshot reports whether this leader has no whole copy for v: its prefix is corrupt, or
// its oldest valid snapshot is after both the log start offset and the clean point, because an older
// one is corrupt. With that snapshot, v would count as a whole copy without having the first records.
// Meanwhile this leader counts as Corrupt, so that another one takes over.
func (c *Core) withholdsSnapshot(now time.Time, v *peerProgress) bool {
	if c.retainedOffset() <= c.obsoleteBefore() && c.log.Prefix().Corruption() == nil {
		return false
	}
	c.catchUp.withheld = true
	if suppressed, ok := c.catchUp.lossLog.Allow(now); ok {
		c.logger.Warn("no valid snapshot at the log start offset; follower has to wait", "follower", nodeOf(v.id), "suppressed", suppressed)
	}
	return true
}

// retainedOffset returns the offset after the oldest valid snapshot, or 0 during an install.
func (c *Core) retainedOffset() batch.Offset {
	retained := c.log.RetainedFrom()
	for _, s := range c.log.Segments().Segments() {
		if s.First == retained {
			return s.FirstOffset
		}
	}
	return 0
}

// NeededCleanPoint returns the clean point that this leader needs before it can send a snapshot to
// a waiting follower, or 0. It is the start of a segment.
func (c *Core) NeededCleanPoint() batch.Offset {
	if !c.catchUp.withheld || c.retainedOffset() <= c.obsoleteBefore() {
		return 0
	}
	return c.retainedOffset()
}
