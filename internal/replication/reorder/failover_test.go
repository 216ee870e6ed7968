package reorder

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// The grace is limited in time and in the number of producers.
func TestFailoverGraceIsLimited(t *testing.T) {
	var u FailoverGrace
	now := time.Now()
	covers := func(id batch.ProducerID, expected batch.Sequence) bool {
		d := dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Gap, Expected: expected}
		return u.CoversGap(d, batch.Identity{ID: id, First: 9, Last: 9}, now)
	}
	if covers(0, 1) {
		t.Fatal("zero FailoverGrace covers a gap")
	}
	u = NewFailoverGrace(now)
	for id := range batch.ProducerID(maxGaps + 1) {
		if got := covers(id, 1); got != (id < maxGaps) {
			t.Fatalf("producer %d: CoversGap = %v, want true only below maxGaps", id, got)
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
		if now = begun.Add(step.at); covers(0, step.expected) != step.want {
			t.Errorf("wrong CoversGap result at step %+v", step)
		}
	}
}
