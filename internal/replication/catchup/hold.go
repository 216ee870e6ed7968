package catchup

import (
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	// HoldTimeout is how long a leader keeps an obsolete segment for followers that need it.
	HoldTimeout = 10 * time.Minute
	// holdCheckInterval is how often a leader checks whether it can delete such segments.
	holdCheckInterval = time.Second
)

// holds tracks the obsolete segments that a leader keeps for its followers. Without them, a
// follower that lags by a few seconds when a segment is compacted would need a snapshot and the
// compacted prefix. A leader keeps a segment for at most HoldTimeout, and not on a low disk.
//
// The time limit belongs to the segment, so neither a follower's progress nor its snapshot renews
// it. Nor does a leader change: followers delete at once, and a leader that is elected again
// remembers its holds. The exception is a follower with a fileTransfer, which has a limit of its
// own.
type holds struct {
	list      []hold // ascending; at most one per segment
	checkedAt time.Time
}

// hold records since when the segments before index before have been obsolete.
type hold struct {
	before raftid.Index
	since  time.Time
}

// diskLow reports whether the disk is too low to keep anything for followers.
func (s *Sender) diskLow() bool { return s.cfg.DiskLow != nil && s.cfg.DiskLow() }

// HoldsSegments reports whether obsolete segments are kept for followers.
func (s *Sender) HoldsSegments() bool { return len(s.holds.list) > 0 }

// obsoleteBefore returns the offset below which this replica needs no segment: its records are
// deleted, or in the compacted prefix.
func (s *Sender) obsoleteBefore() batch.Offset {
	return max(s.leader.LogStart(), s.cfg.Log.Prefix().Manifest().CleanPoint)
}

// HoldCheckDue reports whether segments are held and it is time to try deleting them again.
func (s *Sender) HoldCheckDue(now time.Time) bool {
	return len(s.holds.list) > 0 && now.Sub(s.holds.checkedAt) >= holdCheckInterval
}

// FirstNeededIndex returns the first entry that must be kept for a follower, or math.MaxUint64.
func (s *Sender) FirstNeededIndex(now time.Time) raftid.Index {
	h := &s.holds
	h.checkedAt = now
	obsolete, some := s.cfg.Log.DropBoundary(s.obsoleteBefore(), math.MaxUint64)
	if !some || s.leader.Position().TermStart == 0 {
		h.list = nil
		return math.MaxUint64
	}
	retained := s.cfg.Log.RetainedFrom()
	h.list = slices.DeleteFunc(h.list, func(o hold) bool { return o.before <= retained })
	if len(h.list) == 0 || h.list[len(h.list)-1].before < obsolete {
		h.list = append(h.list, hold{obsolete, now})
	}
	overdue, reason := retained, "time limit"
	for _, o := range h.list {
		if now.Sub(o.since) >= HoldTimeout {
			overdue = o.before
		}
	}
	low := s.diskLow()
	if low {
		overdue, reason = obsolete, "disk low"
	}
	needed := raftid.Index(math.MaxUint64)
	s.eachFollowerNeed(retained, func(v *Follower, next raftid.Index) {
		if next >= overdue || v.fileTransfer != nil && !low {
			needed = min(needed, next)
		} else if v.cutOffAt != retained {
			v.cutOffAt = retained
			s.cfg.Budget.count(func(stats *Stats) { stats.Cutoffs++ })
			s.cfg.Logger.Warn("deleting segments that a follower still needs; it will get a snapshot",
				"follower", nodeOf(v.ID), "reason", reason)
		}
	})
	return needed
}

// eachFollowerNeed calls visit with each follower that can use a log that starts at retained, and
// with the first entry that it may need. It skips followers that wait for a snapshot, and
// those with a full disk, which need space more than obsolete entries.
func (s *Sender) eachFollowerNeed(retained raftid.Index, visit func(v *Follower, next raftid.Index)) {
	s.leader.Raft().WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		v := s.leader.Follower(id)
		if _, full := s.leader.FullFollower(id); v == nil || id == s.cfg.ID || full {
			return
		}

		// Catch-up may have sent more than Raft knows.
		catchingUp := v.InRound() || v.fileTransfer != nil
		if raftid.Index(p.Next) >= retained || catchingUp && v.last+1 >= retained {
			visit(v, max(raftid.Index(p.Match)+1, retained))
		}
	})
}
