package reorder

import (
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// beginningsMax is how many beginnings are noted. At the bound all are forgotten, and the next ones are noted.
	beginningsMax = 4096
	// beginningKept is how long a note stands after the batch was refused last. A client tries again within seconds, and for
	// 2 minutes with usual settings (delivery.timeout.ms).
	beginningKept = 5 * time.Minute
)

// Beginnings notes where producers begin whose first batch was refused for a reason that passes.
//
// A producer that may have been forgotten begins at any sequence. It sends several batches at once: when the first is
// refused, because the disk is full, say, and there is room again when the second comes, the second would be taken for
// the beginning, and the first would be too late for ever. While a note stands, nothing behind it is taken as a beginning.
type Beginnings struct {
	notes map[incarnation]beginning
}

// incarnation is a producer between two changes of its epoch.
type incarnation struct {
	id    batch.ProducerID
	epoch batch.Epoch
}

type beginning struct {
	first   batch.Sequence
	refused time.Time // last
}

// Note notes a refused batch that is, or may be, its producer's first one here.
func (b *Beginnings) Note(s batch.Identity, now time.Time) {
	if s.ID < 0 {
		return
	}
	noted, ok := b.find(s, now)
	if ok && behind(noted.first, s.First) {
		return
	}
	if b.notes == nil || !ok && len(b.notes) >= beginningsMax {
		b.notes = make(map[incarnation]beginning)
	}
	b.notes[incarnation{s.ID, s.Epoch}] = beginning{first: s.First, refused: now}
}

// Judge turns the decision that a batch may be its producer's beginning into a gap if the noted beginning lies before it.
func (b *Beginnings) Judge(d *dedupe.Decision, s batch.Identity, now time.Time) {
	if noted, ok := b.find(s, now); ok && behind(noted.first, s.First) {
		d.Outcome, d.Reason, d.Expected = dedupe.OutOfOrder, dedupe.Gap, noted.first
	}
}

// Drop ends a note: a batch of this producer is on its way into the log.
func (b *Beginnings) Drop(s batch.Identity) {
	if len(b.notes) > 0 {
		delete(b.notes, incarnation{s.ID, s.Epoch})
	}
}

// Stored ends a note at or before a batch that is applied: another leader may have stored what was refused here.
func (b *Beginnings) Stored(s batch.Identity) {
	if len(b.notes) == 0 {
		return
	}
	key := incarnation{s.ID, s.Epoch}
	if noted, ok := b.notes[key]; ok && !behind(s.First, noted.first) {
		delete(b.notes, key)
	}
}

// Forgotten ends the notes of what these producers had stored. A late copy of such a batch may have been refused here, and nobody
// sends it again: the batch that is due would be refused for a gap that there is not.
func (b *Beginnings) Forgotten(list []dedupe.ExpiredProducer) {
	for _, f := range list {
		b.Stored(batch.Identity{ID: f.ID, Epoch: f.Epoch, First: batch.AddSequence(f.NextSequence, math.MaxInt32)})
	}
}

func (b *Beginnings) find(s batch.Identity, now time.Time) (beginning, bool) {
	key := incarnation{s.ID, s.Epoch}
	noted, ok := b.notes[key]
	if ok && now.Sub(noted.refused) >= beginningKept {
		delete(b.notes, key)
		return beginning{}, false
	}
	return noted, ok
}

// behind reports whether s comes after first: by less than half of all sequences, which live modulo 2^31.
func behind(first, s batch.Sequence) bool {
	distance := (uint32(s) - uint32(first)) & math.MaxInt32
	return distance != 0 && distance < 1<<30
}
