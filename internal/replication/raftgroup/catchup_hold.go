package raftgroup

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	// catchUpTimeout is how long a leader keeps an obsolete segment for followers that need it.
	catchUpTimeout = 10 * time.Minute
	// holdCheckInterval is how often a leader checks whether it can delete such segments.
	holdCheckInterval = time.Second
)

// holds tracks the obsolete segments that a leader keeps for its followers. Without them, a
// follower that lags by a few seconds when a segment is compacted would need a snapshot and the
// compacted prefix. A leader keeps a segment for at most catchUpTimeout, and not on a low disk.
//
// The time limit belongs to the segment, so neither a follower's progress nor its snapshot renews
// it. Nor does a leader change: followers delete at once, and a leader that is elected again
// remembers its holds. The exception is a follower with a fileTransfer, which has a limit of its
// own.
type holds struct {
	diskLow   func() bool // may be nil
	list      []hold      // ascending; at most one per segment
	checkedAt time.Time
}

// hold records since when the segments before index before have been obsolete.
type hold struct {
	before raftid.Index
	since  time.Time
}

// low reports whether the disk is too low to keep anything for followers.
func (h *holds) low() bool { return h.diskLow != nil && h.diskLow() }

// obsoleteBefore returns the offset below which this replica needs no segment: its records are
// deleted, or in the compacted prefix.
func (c *Core) obsoleteBefore() batch.Offset {
	return max(c.sm.LogStart(), c.log.Prefix().Manifest().CleanPoint)
}

// holdCheckDue reports whether segments are held and it is time to try deleting them again.
func (c *Core) holdCheckDue(now time.Time) bool {
	return len(c.holds.list) > 0 && now.Sub(c.holds.checkedAt) >= holdCheckInterval
}

// firstNeededIndex returns the first entry that must be kept for a follower, or MaxIndex.
func (c *Core) firstNeededIndex(now time.Time) raftid.Index {
	h := &c.holds
	h.checkedAt = now
	obsolete, some := dropBoundary(c.log, c.obsoleteBefore(), MaxIndex)
	if !some || c.termStart == 0 {
		h.list = nil
		return MaxIndex
	}
	retained := c.log.RetainedFrom()
	h.list = slices.DeleteFunc(h.list, func(o hold) bool { return o.before <= retained })
	if len(h.list) == 0 || h.list[len(h.list)-1].before < obsolete {
		h.list = append(h.list, hold{obsolete, now})
	}
	overdue, reason := retained, "time limit"
	for _, o := range h.list {
		if now.Sub(o.since) >= catchUpTimeout {
			overdue = o.before
		}
	}
	low := h.low()
	if low {
		overdue, reason = obsolete, "disk low"
	}
	needed := MaxIndex
	c.eachFollowerNeed(retained, func(v *peerProgress, next raftid.Index) {
		if next >= overdue || v.fileTransfer != nil && !low {
			needed = min(needed, next)
		} else if v.cutOffAt != retained {
			v.cutOffAt = retained
			c.catchUp.budget.count(func(s *CatchUpStats) { s.Cutoffs++ })
			c.logger.Warn("deleting segments that a follower still needs; it will get a snapshot",
				"follower", nodeOf(v.id), "reason", reason)
		}
	})
	return needed
}
