package offlinelog

import (
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// This file makes a partition remember the records that it has given up; see package lostrange.

// latestLostRange returns the lost range at the end of a log, as far as its newest valid snapshot and
// its intact entries show it.
func latestLostRange(newest snapshot.Snapshot, log seglog.Inspection) lostrange.Range {
	encoded := newest.Sections[snapshot.LostRangeTag]
	if log.LostRangeAt > newest.Index {
		encoded = log.LostRange
	}

	lost, _ := lostrange.Parse(encoded) // a replica rejects an invalid one
	return lost
}

// planLostRange returns the lost range that the log must end with, or nil if it needs none.
//
// That includes the range of earlier losses, because this one may remove every entry and snapshot
// that has it. The loss file keeps the result for a repeated command.
func (i *Inspection) planLostRange() *lostrange.Range {
	newest, _ := i.validSnapshot(i.newestValid())
	lost := latestLostRange(newest, i.Log)
	// The log may lose the entry that has ended an earlier range, which must not come back.
	hadRange := i.Log.LostRangeAt > 0
	if i.interrupted != nil && i.interrupted.lostRange != nil {
		lost = *i.interrupted.lostRange
		hadRange = true
	}

	for _, skipped := range i.Loss.skipped() {
		lost = lost.Hull(lostrange.Range(skipped))
	}
	if lost.Empty() && !hadRange {
		return nil
	}
	return new(lost.Below(i.plan.run.NextOffset))
}
