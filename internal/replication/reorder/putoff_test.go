package reorder

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// Notes are bounded in number and in time.
func TestNotesOfWhatWasPutOff(t *testing.T) {
	stamp := func(id batch.ProducerID, first batch.Sequence) batch.Identity {
		return batch.Identity{ID: id, First: first, Last: batch.AddSequence(first, 1)}
	}
	gap := func(expected batch.Sequence) dedupe.Decision {
		return dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Gap, Expected: expected}
	}
	var o RetriableRejections
	now := time.Now()
	o.Proposed(stamp(7, 5))
	o.Add(batch.Identity{ID: -1}, now)
	if o.ExplainGap(gap(5), stamp(7, 7), now) {
		t.Fatal("put off without a note")
	}
	o.Add(stamp(7, 5), now)
	o.Add(stamp(7, 3), now) // one that was late
	if !o.ExplainGap(gap(3), stamp(7, 5), now) || !o.ExplainGap(gap(6), stamp(7, 7), now) || o.ExplainGap(gap(3), stamp(7, 3), now) {
		t.Fatalf("notes %v", o.current)
	}
	if stale := (dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Stale, Expected: 6}); o.ExplainGap(stale, stamp(7, 4), now) {
		t.Fatal("what is behind is put off")
	}
	if o.Proposed(stamp(7, 5)); len(o.current) != 1 { // 7 and 8 were put off, too
		t.Fatal("the note is gone before its last batch is stored")
	}
	if !o.ExplainGap(gap(8), stamp(7, 9), now) || o.ExplainGap(gap(11), stamp(7, 12), now) {
		t.Fatalf("notes %v", o.current)
	}
	now = now.Add(RejectionTTL - 1)
	o.Add(stamp(7, 9), now)
	now = now.Add(RejectionTTL)
	if !o.ExplainGap(gap(9), stamp(7, 11), now) {
		t.Fatal("a note that was renewed is gone too soon")
	}
	if o.Proposed(stamp(7, 11)); len(o.current)+len(o.previous) != 0 {
		t.Fatalf("notes %v, %v", o.current, o.previous)
	}
	for id := range batch.ProducerID(maxRejections + 1) {
		o.Add(stamp(id, 5), now)
	}
	if len(o.current) != maxRejections || !o.ExplainGap(gap(5), stamp(0, 7), now) || o.ExplainGap(gap(5), stamp(maxRejections, 7), now) {
		t.Fatalf("%d notes", len(o.current))
	}
	now = now.Add(RejectionTTL)
	o.Add(stamp(maxRejections, 5), now) // there is room again
	if !o.ExplainGap(gap(5), stamp(0, 7), now) || !o.ExplainGap(gap(5), stamp(maxRejections, 7), now) {
		t.Fatalf("%d notes, %d old ones", len(o.current), len(o.previous))
	}
	if now = now.Add(2 * RejectionTTL); o.ExplainGap(gap(5), stamp(maxRejections, 7), now) || len(o.current)+len(o.previous) != 0 {
		t.Fatal("notes stand for ever")
	}
}
