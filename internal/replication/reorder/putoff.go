package reorder

import (
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

const (
	// putOffMax is how many incarnations of producers are noted in PutOffKept. At the bound no other is noted, and what lies
	// behind its batches is judged as it is.
	putOffMax = 4096
	// PutOffKept is how long a note stands at least after a batch was put off last, and half of how long it does at most.
	// What a client had on its way when it was refused arrives within that, and it has begun again from the first.
	PutOffKept = 10 * time.Second
)

// PutOff notes which batches were refused a moment ago for a reason that passes: they come again.
//
// A producer sends batches A and B at once. A comes while this replica does not lead yet, and is refused; a moment later it
// leads, B comes, and A is missing. That B is out of order is true, and makes some clients give up, where they only have to
// send both again, in order. So while a note stands, what lies behind the noted batches is put off, too.
//
// What is refused for no other reason than that does not make a note stand longer: a producer that has lost a batch
// hears of it when the note ends.
type PutOff struct {
	// young holds the notes since began, old those of PutOffKept before. A note that is renewed is in both.
	young, old map[incarnation]*sequences
	began      time.Time
}

// sequences are those of batches that were put off: the first of the first one, the last of the last one.
type sequences struct{ lowest, highest batch.Sequence }

// Note notes a batch that is refused for a reason that passes, and is no success.
func (o *PutOff) Note(s batch.Identity, now time.Time) {
	if s.ID < 0 {
		return
	}
	o.age(now)
	key := incarnation{s.ID, s.Epoch}
	noted := o.find(key)
	if noted == nil {
		noted = &sequences{lowest: s.First, highest: s.Last}
	}
	if behind(s.First, noted.lowest) {
		noted.lowest = s.First
	}
	noted.reach(s)
	if _, young := o.young[key]; young || len(o.young) < putOffMax {
		o.young[key] = noted
	}
}

// Outruns reports whether a batch is out of order only because of batches before it that were put off, the one that must
// come next among them. It is put off, too, then.
func (o *PutOff) Outruns(d dedupe.Decision, s batch.Identity, now time.Time) bool {
	if d.Outcome != dedupe.OutOfOrder || d.Reason == dedupe.Stale {
		return false
	}
	o.age(now)
	noted := o.find(incarnation{s.ID, s.Epoch})
	if noted == nil || !behind(noted.lowest, s.First) || behind(noted.highest, d.Expected) {
		return false
	}
	noted.reach(s) // what comes behind s when those before it are stored waits for s
	return true
}

// Drop ends a note when the last of its batches is on its way into the log.
func (o *PutOff) Drop(s batch.Identity) {
	if len(o.young)+len(o.old) == 0 {
		return
	}
	key := incarnation{s.ID, s.Epoch}
	if noted := o.find(key); noted != nil && !behind(s.Last, noted.highest) {
		delete(o.young, key)
		delete(o.old, key)
	}
}

func (o *PutOff) find(key incarnation) *sequences {
	if noted := o.young[key]; noted != nil {
		return noted
	}
	return o.old[key]
}

// age lets go what was noted too long ago.
func (o *PutOff) age(now time.Time) {
	age := now.Sub(o.began)
	if age < PutOffKept {
		return
	}
	o.old = o.young
	if age >= 2*PutOffKept {
		o.old = nil
	}
	o.young, o.began = make(map[incarnation]*sequences), now
}

func (r *sequences) reach(s batch.Identity) {
	if behind(r.highest, s.Last) {
		r.highest = s.Last
	}
}
