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
	var o PutOff
	now := time.Now()
	o.Drop(stamp(7, 5))
	o.Note(batch.Identity{ID: -1}, now)
	if o.Outruns(gap(5), stamp(7, 7), now) {
		t.Fatal("put off without a note")
	}
	o.Note(stamp(7, 5), now)
	o.Note(stamp(7, 3), now) // one that was late
	if !o.Outruns(gap(3), stamp(7, 5), now) || !o.Outruns(gap(6), stamp(7, 7), now) || o.Outruns(gap(3), stamp(7, 3), now) {
		t.Fatalf("notes %v", o.young)
	}
	if stale := (dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Stale, Expected: 6}); o.Outruns(stale, stamp(7, 4), now) {
		t.Fatal("what is behind is put off")
	}
	if o.Drop(stamp(7, 5)); len(o.young) != 1 { // 7 and 8 were put off, too
		t.Fatal("the note is gone before its last batch is stored")
	}
	if !o.Outruns(gap(8), stamp(7, 9), now) || o.Outruns(gap(11), stamp(7, 12), now) {
		t.Fatalf("notes %v", o.young)
	}
	now = now.Add(PutOffKept - 1)
	o.Note(stamp(7, 9), now)
	now = now.Add(PutOffKept)
	if !o.Outruns(gap(9), stamp(7, 11), now) {
		t.Fatal("a note that was renewed is gone too soon")
	}
	if o.Drop(stamp(7, 11)); len(o.young)+len(o.old) != 0 {
		t.Fatalf("notes %v, %v", o.young, o.old)
	}
	for id := range batch.ProducerID(putOffMax + 1) {
		o.Note(stamp(id, 5), now)
	}
	if len(o.young) != putOffMax || !o.Outruns(gap(5), stamp(0, 7), now) || o.Outruns(gap(5), stamp(putOffMax, 7), now) {
		t.Fatalf("%d notes", len(o.young))
	}
	now = now.Add(PutOffKept)
	o.Note(stamp(putOffMax, 5), now) // there is room again
	if !o.Outruns(gap(5), stamp(0, 7), now) || !o.Outruns(gap(5), stamp(putOffMax, 7), now) {
		t.Fatalf("%d notes, %d old ones", len(o.young), len(o.old))
	}
	if now = now.Add(2 * PutOffKept); o.Outruns(gap(5), stamp(putOffMax, 7), now) || len(o.young)+len(o.old) != 0 {
		t.Fatal("notes stand for ever")
	}
}
