package share

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
)

// LeaderProgress is what a partition's confirmed leader knows about one group.
type LeaderProgress struct {
	// Progress is zero if the leader has no state for the group.
	Progress
	LogStart, HighWatermark batch.Offset
	Gaps                    gaps.List
	// Err replaces the other fields, and is retriable.
	Err error
}

// For returns the progress of a group whose coordinator has a position. Unless the leader has that
// state ID, the group will start at the coordinator's offset once a member fetches.
func (p LeaderProgress) For(stored Position) Progress {
	if stored.Exists() && stored.ID == p.ID {
		return p.Progress
	}
	return Progress{Position: stored, Lag: p.LagFrom(stored.Start)}
}

// LagFrom returns the lag of a group that starts at an offset and has finished nothing above it.
func (p LeaderProgress) LagFrom(start batch.Offset) int64 {
	return p.Gaps.Records(max(start, p.LogStart), p.HighWatermark)
}
