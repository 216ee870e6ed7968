package reorder

import (
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// maxFirstBatches limits the entries. At the limit all are dropped to make room for new ones.
	maxFirstBatches = 4096
	// firstBatchTTL is how long an entry lasts after the batch was last rejected. Clients retry
	// within seconds, and by default for 2 minutes (delivery.timeout.ms).
	firstBatchTTL = 5 * time.Minute
)

// PendingFirstBatches tracks producers whose first batch got a retriable error.
//
// A possibly expired producer may start at any sequence, and sends several batches at once. If the
// first is rejected, say on a full disk, and the second is accepted as the start, the first can
// never be stored. While a first batch is tracked, no later batch is accepted as the start.
type PendingFirstBatches struct {
	entries map[producerEpoch]firstBatch
}

// producerEpoch identifies one epoch of a producer.
type producerEpoch struct {
	id    batch.ProducerID
	epoch batch.Epoch
}

type firstBatch struct {
	first      batch.Sequence
	rejectedAt time.Time // latest rejection
}

// Add records a rejected batch that is, or may be, its producer's first in this partition.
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

// Check changes d, the decision to accept s as a producer's first batch, to a sequence gap if an
// earlier first batch is pending.
func (b *PendingFirstBatches) Check(d *dedupe.Decision, s batch.Identity, now time.Time) {
	if entry, ok := b.find(s, now); ok && precedes(entry.first, s.First) {
		d.Outcome, d.Reason, d.Expected = dedupe.OutOfOrder, dedupe.Gap, entry.first
	}
}

// Proposed drops the producer's entry because one of its batches is being appended.
func (b *PendingFirstBatches) Proposed(s batch.Identity) {
	if len(b.entries) > 0 {
		delete(b.entries, producerEpoch{s.ID, s.Epoch})
	}
}

// Applied drops an entry at or before the applied batch s. Another leader may have stored what this
// replica rejected.
func (b *PendingFirstBatches) Applied(s batch.Identity) {
	if len(b.entries) == 0 {
		return
	}
	key := producerEpoch{s.ID, s.Epoch}
	if entry, ok := b.entries[key]; ok && !precedes(s.First, entry.first) {
		delete(b.entries, key)
	}
}

// ProducersRemoved drops the entries for batches that these producers had stored. A late copy of
// such a batch may have been rejected here and will not be retried, so the next batch would be
// rejected for a gap that does not exist.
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

// precedes reports whether first comes before s by less than half of the sequence space, which
// wraps at 2^31.
func precedes(first, s batch.Sequence) bool {
	distance := (uint32(s) - uint32(first)) & math.MaxInt32
	return distance != 0 && distance < 1<<30
}
