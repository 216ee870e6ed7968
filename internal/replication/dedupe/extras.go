package dedupe

import "github.com/oncemq/oncemq/internal/kafka/batch"

// extras holds one more value for the response to each batch of a producer's window, newest batch
// first. It is the base offset to report for a dropped batch, and else the log append time in Unix
// milliseconds or 0. A Table keeps extras apart from its producers, so that only topics with
// LogAppendTime or idempotency keys spend the memory.
type extras [windowMax]int64

// add records the value of the batch that p has just recorded.
func (x *extras) add(p *producer, value int64) {
	copy(x[1:], x[:])
	x[0] = value
	clear(x[p.n:])
}

// of returns the value of batch i of p's window; 0 is the oldest.
func (x *extras) of(p *producer, i int) int64 { return x[int(p.n)-1-i] }

// complete adds the value to d, which has found the batch s in p's window.
func (x *extras) complete(p *producer, s batch.Identity, d *Decision) {
	i := 0
	for p.last[i] != s.Last || p.firstOf(i) != s.First {
		i++
	}
	if d.Dropped {
		d.Base = batch.Offset(x.of(p, i))
	} else {
		d.AppendTime = x.of(p, i)
	}
}

// valid reports whether all times and responses are in range.
func (x *extras) valid(p *producer) bool {
	for i := range int(p.n) {
		v := x.of(p, i)
		if p.isDropped(i) && v == int64(NoOffset) {
			continue
		}
		if v < 0 || p.isDropped(i) && v > int64(p.base[i]) {
			return false
		}
	}
	return true
}

func (t *Table) extrasOf(id batch.ProducerID) extras {
	if x := t.extras.get(id); x != nil {
		return *x
	}
	return extras{}
}

func (t *Table) setExtras(id batch.ProducerID, x extras) {
	switch kept, none := t.extras.get(id), x == (extras{}); {
	case kept == nil && none:
	case kept == nil:
		*t.extras.add(id) = x
	case none:
		t.extras.remove(id)
	default:
		*kept = x
	}
}
