package reorder

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// A succession is bounded in time and in what it notes.
func TestSuccessionIsBounded(t *testing.T) {
	var u FailoverGrace
	now := time.Now()
	doubts := func(id batch.ProducerID, expected batch.Sequence) bool {
		d := dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Gap, Expected: expected}
		return u.CoversGap(d, batch.Identity{ID: id, First: 9, Last: 9}, now)
	}
	if doubts(0, 1) {
		t.Fatal("a leader that follows nobody has doubts")
	}
	u = NewFailoverGrace(now)
	for id := range batch.ProducerID(maxGaps + 1) {
		if got := doubts(id, 1); got != (id < maxGaps) {
			t.Fatalf("producer %d is doubted: %v", id, got)
		}
	}
	begun := now
	for _, step := range []struct {
		at       time.Duration
		expected batch.Sequence
		want     bool
	}{
		{GracePeriod - 1, 1, true}, {GracePeriod, 1, false}, {time.Minute, 1, false},
		{failoverWindow - 1, 2, true}, {failoverWindow, 3, false},
	} {
		if now = begun.Add(step.at); doubts(0, step.expected) != step.want {
			t.Errorf("not so: %+v", step)
		}
	}
}
