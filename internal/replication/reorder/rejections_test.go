package reorder

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// Entries are limited in number and lifetime.
func TestRetriableRejectionsAreLimited(t *testing.T) {
	identity := func(id batch.ProducerID, first batch.Sequence) batch.Identity {
		return batch.Identity{ID: id, First: first, Last: batch.AddSequence(first, 1)}
	}
	gap := func(expected batch.Sequence) dedupe.Decision {
		return dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Gap, Expected: expected}
	}
	var o RetriableRejections
	now := time.Now()
	o.Proposed(identity(7, 5))
	o.Add(batch.Identity{ID: -1}, now)
	if o.ExplainGap(gap(5), identity(7, 7), now) {
		t.Fatal("gap explained without a rejection")
	}
	o.Add(identity(7, 5), now)
	o.Add(identity(7, 3), now) // arrives late
	if !o.ExplainGap(gap(3), identity(7, 5), now) || !o.ExplainGap(gap(6), identity(7, 7), now) || o.ExplainGap(gap(3), identity(7, 3), now) {
		t.Fatalf("unexpected entries %v", o.current)
	}
	if stale := (dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Stale, Expected: 6}); o.ExplainGap(stale, identity(7, 4), now) {
		t.Fatal("stale batch treated as a gap")
	}
	if o.Proposed(identity(7, 5)); len(o.current) != 1 { // 7 and 8 were rejected too
		t.Fatal("entry dropped before its last batch was proposed")
	}
	if !o.ExplainGap(gap(8), identity(7, 9), now) || o.ExplainGap(gap(11), identity(7, 12), now) {
		t.Fatalf("unexpected entries %v", o.current)
	}
	now = now.Add(RejectionTTL - 1)
	o.Add(identity(7, 9), now)
	now = now.Add(RejectionTTL)
	if !o.ExplainGap(gap(9), identity(7, 11), now) {
		t.Fatal("renewed entry expired early")
	}
	if o.Proposed(identity(7, 11)); len(o.current)+len(o.previous) != 0 {
		t.Fatalf("entries = %v, %v, want none", o.current, o.previous)
	}
	for id := range batch.ProducerID(maxRejections + 1) {
		o.Add(identity(id, 5), now)
	}
	if len(o.current) != maxRejections || !o.ExplainGap(gap(5), identity(0, 7), now) || o.ExplainGap(gap(5), identity(maxRejections, 7), now) {
		t.Fatalf("at the limit: %d entries, want maxRejections without the last producer", len(o.current))
	}
	now = now.Add(RejectionTTL)
	o.Add(identity(maxRejections, 5), now) // the rotation makes room
	if !o.ExplainGap(gap(5), identity(0, 7), now) || !o.ExplainGap(gap(5), identity(maxRejections, 7), now) {
		t.Fatalf("after rotation: %d current and %d previous entries, want both generations in effect", len(o.current), len(o.previous))
	}
	if now = now.Add(2 * RejectionTTL); o.ExplainGap(gap(5), identity(maxRejections, 7), now) || len(o.current)+len(o.previous) != 0 {
		t.Fatal("entries did not expire after twice RejectionTTL")
	}
}
