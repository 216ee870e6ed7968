package reorder

import (
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// beginningsMax is how many beginnings are noted. At the bound all are forgotten, and the next ones are noted.
	maxFirstBatches = 4096
	// beginningKept is how long a note stands after the batch was refused last. A client tries again within seconds, and for
	// 2 minutes with usual settings (delivery.timeout.ms).
	firstBatchTTL = 5 * time.Minute
)

// Beginnings notes where producers begin whose first batch was refused for a reason that passes.
//
// A producer that may have been forgotten begins at any sequence. It sends several batches at once: when the first is
// refused, because the disk is full, say, and there is room again when the second comes, the second would be taken for
// the beginning, and the first would be too late for ever. While a note stands, nothing behind it is taken as a beginning.
type PendingFirstBatches struct {
	entries map[producerEpoch]firstBatch
}

// incarnation is a producer between two changes of its epoch.
type producerEpoch struct {
	id    batch.ProducerID
	epoch batch.Epoch
}

type firstBatch struct {
	first      batch.Sequence
	rejectedAt time.Time // last
}

// Note notes a refused batch that is, or may be, its producer's first one here.
func (b *PendingFirstBatches) Add(s batch.Identity, now time.Time) {
	if s.ID < 0 {
		return
	}
	entry, ok := b.find(s, now)
	if ok && precedes(entry.first, s.First) {
		return
	}
	if b.entries == nil || !ok && len(b.entries) >= maxFirstBatches {
		b.entries = make(map[producerEpoch]firstBatch)
	}
	b.entries[producerEpoch{s.ID, s.Epoch}] = firstBatch{first: s.First, rejectedAt: now}
}

// Judge turns the decision that a batch may be its producer's beginning into a gap if the noted beginning lies before it.
func (b *PendingFirstBatches) Check(d *dedupe.Decision, s batch.Identity, now time.Time) {
	if entry, ok := b.find(s, now); ok && precedes(entry.first, s.First) {
		d.Outcome, d.Reason, d.Expected = dedupe.OutOfOrder, dedupe.Gap, entry.first
	}
}

// Drop ends a note: a batch of this producer is on its way into the log.
func (b *PendingFirstBatches) Proposed(s batch.Identity) {
	if len(b.entries) > 0 {
		delete(b.entries, producerEpoch{s.ID, s.Epoch})
	}
}

// Stored ends a note at or before a batch that is applied: another leader may have stored what was refused here.
func (b *PendingFirstBatches) Applied(s batch.Identity) {
	if len(b.entries) == 0 {
		return
	}
	key := producerEpoch{s.ID, s.Epoch}
	if entry, ok := b.entries[key]; ok && !precedes(s.First, entry.first) {
		delete(b.entries, key)
	}
}

// Forgotten ends the notes of what these producers had stored. A late copy of such a batch may have been refused here, and nobody
// sends it again: the batch that is due would be refused for a gap that there is not.
func (b *PendingFirstBatches) ProducersRemoved(list []dedupe.ExpiredProducer) {
	for _, f := range list {
		b.Applied(batch.Identity{ID: f.ID, Epoch: f.Epoch, First: batch.AddSequence(f.NextSequence, math.MaxInt32)})
	}
}

func (b *PendingFirstBatches) find(s batch.Identity, now time.Time) (firstBatch, bool) {
	key := producerEpoch{s.ID, s.Epoch}
	entry, ok := b.entries[key]
	if ok && now.Sub(entry.rejectedAt) >= firstBatchTTL {
		delete(b.entries, key)
		return firstBatch{}, false
	}
	return entry, ok
}

// behind reports whether s comes after first: by less than half of all sequences, which live modulo 2^31.
func precedes(first, s batch.Sequence) bool {
	distance := (uint32(s) - uint32(first)) & math.MaxInt32
	return distance != 0 && distance < 1<<30
}
