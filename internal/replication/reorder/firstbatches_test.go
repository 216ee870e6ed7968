package reorder

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// An entry affects only later batches of the same producer epoch, and expires.
func TestPendingFirstBatchBlocksLaterBatches(t *testing.T) {
	identity := func(id batch.ProducerID, epoch batch.Epoch, first batch.Sequence) batch.Identity {
		return batch.Identity{ID: id, Epoch: epoch, First: first, Last: first}
	}
	var b PendingFirstBatches
	now := time.Now()
	accepted := func(s batch.Identity) bool {
		d := dedupe.Decision{Outcome: dedupe.Append, Reason: dedupe.UnknownProducerMaybeExpired}
		b.Check(&d, s, now)
		return d.Outcome == dedupe.Append
	}
	b.Add(batch.Identity{ID: -1}, now)
	b.Add(identity(7, 0, 5), now)
	b.Add(identity(7, 0, 6), now.Add(time.Minute)) // after the first batch: no effect
	if len(b.entries) != 1 || accepted(identity(7, 0, 6)) || !accepted(identity(7, 0, 5)) || !accepted(identity(7, 0, 4)) || !accepted(identity(7, 1, 6)) || !accepted(identity(8, 0, 6)) {
		t.Fatalf("unexpected entries %v", b.entries)
	}
	b.Add(identity(7, 0, 3), now) // an earlier batch arrives late
	if accepted(identity(7, 0, 5)) || accepted(identity(7, 0, 4)) || !accepted(identity(7, 0, 3)) {
		t.Fatalf("unexpected entries %v", b.entries)
	}
	now = now.Add(firstBatchTTL - 1)
	if accepted(identity(7, 0, 4)) {
		t.Fatal("entry expired before firstBatchTTL")
	}
	if now = now.Add(1); !accepted(identity(7, 0, 4)) || len(b.entries) != 0 {
		t.Fatal("entry did not expire after firstBatchTTL")
	}
	b.Add(identity(7, 0, 5), now)
	if b.Applied(identity(7, 0, 4)); accepted(identity(7, 0, 6)) {
		// an earlier batch, stored by another leader
		t.Fatal("entry dropped before its batch was stored")
	}
	if b.Applied(identity(7, 0, 5)); !accepted(identity(7, 0, 6)) {
		t.Fatal("entry kept after its batch was stored")
	}
	for id := range batch.ProducerID(maxFirstBatches) {
		b.Add(identity(id, 0, 5), now)
	}
	b.Add(identity(0, 0, 5), now) // already recorded
	if len(b.entries) != maxFirstBatches || accepted(identity(0, 0, 6)) {
		t.Fatalf("at the limit: %d entries, want maxFirstBatches with producer 0 among them", len(b.entries))
	}
	if b.Add(identity(maxFirstBatches, 0, 5), now); len(b.entries) != 1 || accepted(identity(maxFirstBatches, 0, 6)) {
		t.Fatalf("past the limit: %d entries, want only the new one", len(b.entries))
	}
}
