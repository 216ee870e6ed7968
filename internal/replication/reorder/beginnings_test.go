package reorder

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// A note concerns what lies behind it in the same incarnation, and stands for a while.
func TestNotesOfBeginnings(t *testing.T) {
	stamp := func(id batch.ProducerID, epoch batch.Epoch, first batch.Sequence) batch.Identity {
		return batch.Identity{ID: id, Epoch: epoch, First: first, Last: first}
	}
	var b PendingFirstBatches
	now := time.Now()
	taken := func(s batch.Identity) bool {
		d := dedupe.Decision{Outcome: dedupe.Append, Reason: dedupe.UnknownProducerMaybeExpired}
		b.Check(&d, s, now)
		return d.Outcome == dedupe.Append
	}
	b.Add(batch.Identity{ID: -1}, now)
	b.Add(stamp(7, 0, 5), now)
	b.Add(stamp(7, 0, 6), now.Add(time.Minute)) // behind the first: it changes nothing
	if len(b.entries) != 1 || taken(stamp(7, 0, 6)) || !taken(stamp(7, 0, 5)) || !taken(stamp(7, 0, 4)) || !taken(stamp(7, 1, 6)) || !taken(stamp(8, 0, 6)) {
		t.Fatalf("notes %v", b.entries)
	}
	b.Add(stamp(7, 0, 3), now) // one that was lost on its way comes after all
	if taken(stamp(7, 0, 5)) || taken(stamp(7, 0, 4)) || !taken(stamp(7, 0, 3)) {
		t.Fatalf("notes %v", b.entries)
	}
	now = now.Add(firstBatchTTL - 1)
	if taken(stamp(7, 0, 4)) {
		t.Fatal("the note is gone too soon")
	}
	if now = now.Add(1); !taken(stamp(7, 0, 4)) || len(b.entries) != 0 {
		t.Fatal("the note stands for ever")
	}
	b.Add(stamp(7, 0, 5), now)
	if b.Applied(stamp(7, 0, 4)); taken(stamp(7, 0, 6)) { // one before it, of another leader
		t.Fatal("the note is gone, and nobody has stored its batch")
	}
	if b.Applied(stamp(7, 0, 5)); !taken(stamp(7, 0, 6)) {
		t.Fatal("the note stands, and its batch is stored")
	}
	for id := range batch.ProducerID(maxFirstBatches) {
		b.Add(stamp(id, 0, 5), now)
	}
	b.Add(stamp(0, 0, 5), now) // is noted already
	if len(b.entries) != maxFirstBatches || taken(stamp(0, 0, 6)) {
		t.Fatalf("%d notes", len(b.entries))
	}
	if b.Add(stamp(maxFirstBatches, 0, 5), now); len(b.entries) != 1 || taken(stamp(maxFirstBatches, 0, 6)) {
		t.Fatalf("%d notes after one too many", len(b.entries))
	}
}
