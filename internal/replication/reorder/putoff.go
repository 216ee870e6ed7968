package reorder

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// putOffMax is how many incarnations of producers are noted in PutOffKept. At the bound no other is noted, and what lies
	// behind its batches is judged as it is.
	maxRejections = 4096
	// PutOffKept is how long a note stands at least after a batch was put off last, and half of how long it does at most.
	// What a client had on its way when it was refused arrives within that, and it has begun again from the first.
	RejectionTTL = 10 * time.Second
)

// PutOff notes which batches were refused a moment ago for a reason that passes: they come again.
//
// A producer sends batches A and B at once. A comes while this replica does not lead yet, and is refused; a moment later it
// leads, B comes, and A is missing. That B is out of order is true, and makes some clients give up, where they only have to
// send both again, in order. So while a note stands, what lies behind the noted batches is put off, too.
//
// What is refused for no other reason than that does not make a note stand longer: a producer that has lost a batch
// hears of it when the note ends.
type RetriableRejections struct {
	// young holds the notes since began, old those of PutOffKept before. A note that is renewed is in both.
	current, previous map[producerEpoch]*sequenceRange
	rotatedAt         time.Time
}

// sequences are those of batches that were put off: the first of the first one, the last of the last one.
type sequenceRange struct{ lowest, highest batch.Sequence }

// Note notes a batch that is refused for a reason that passes, and is no success.
func (o *RetriableRejections) Add(s batch.Identity, now time.Time) {
	if s.ID < 0 {
		return
	}
	o.rotate(now)
	key := producerEpoch{s.ID, s.Epoch}
	entry := o.find(key)
	if entry == nil {
		entry = &sequenceRange{lowest: s.First, highest: s.Last}
	}
	if precedes(s.First, entry.lowest) {
		entry.lowest = s.First
	}
	entry.extend(s)
	if _, isCurrent := o.current[key]; isCurrent || len(o.current) < maxRejections {
		o.current[key] = entry
	}
}

// Outruns reports whether a batch is out of order only because of batches before it that were put off, the one that must
// come next among them. It is put off, too, then.
func (o *RetriableRejections) ExplainGap(d dedupe.Decision, s batch.Identity, now time.Time) bool {
	if d.Outcome != dedupe.OutOfOrder || d.Reason == dedupe.Stale {
		return false
	}
	o.rotate(now)
	entry := o.find(producerEpoch{s.ID, s.Epoch})
	if entry == nil || !precedes(entry.lowest, s.First) || precedes(entry.highest, d.Expected) {
		return false
	}
	entry.extend(s) // what comes behind s when those before it are stored waits for s
	return true
}

// Drop ends a note when the last of its batches is on its way into the log.
func (o *RetriableRejections) Proposed(s batch.Identity) {
	if len(o.current)+len(o.previous) == 0 {
		return
	}
	key := producerEpoch{s.ID, s.Epoch}
	if entry := o.find(key); entry != nil && !precedes(s.Last, entry.highest) {
		delete(o.current, key)
		delete(o.previous, key)
	}
}

func (o *RetriableRejections) find(key producerEpoch) *sequenceRange {
	if entry := o.current[key]; entry != nil {
		return entry
	}
	return o.previous[key]
}

// age lets go what was noted too long ago.
func (o *RetriableRejections) rotate(now time.Time) {
	age := now.Sub(o.rotatedAt)
	if age < RejectionTTL {
		return
	}
	o.previous = o.current
	if age >= 2*RejectionTTL {
		o.previous = nil
	}
	o.current, o.rotatedAt = make(map[producerEpoch]*sequenceRange), now
}

func (r *sequenceRange) extend(s batch.Identity) {
	if precedes(r.highest, s.Last) {
		r.highest = s.Last
	}
}
