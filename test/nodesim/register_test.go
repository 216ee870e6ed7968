//go:build integration

package nodesim

import "time"

// version is one write to a register whose writes all have different values, with the reads that
// returned it. In a linearizable history the versions have an order, and each is current once.
type version struct {
	write *op
	// first is the request that proves that the write had taken effect by its end; nil: none does.
	// last is the request that proves that it was still current, or not yet written, at its start.
	first, last *op
}

// register holds the versions by value.
type register map[int64]*version

func (r register) write(value int64, o *op) {
	v := &version{write: o, last: o}
	if o.ok() {
		v.first = o
	}
	r[value] = v
}

// read adds a read and returns its version; nil: no request can have written the value by then.
func (r register) read(value int64, o *op) *version {
	v := r[value]
	if v == nil || v.write.start >= o.end {
		return nil
	}
	if v.first == nil || o.end < v.first.end {
		v.first = o
	}
	if o.start > v.last.start {
		v.last = o
	}
	return v
}

// precedes reports whether v must have taken effect before w.
func (v *version) precedes(w *version) bool {
	return v != w && v.first != nil && w.first != nil && v.first.end <= w.last.start
}

// conflict returns two versions that must each precede the other. The history of the register is
// linearizable exactly if there are none (Gibbons and Korach, "Testing Shared Memories").
func (r register) conflict() (a, b *version) {
	for _, v := range r {
		for _, w := range r {
			if v.precedes(w) && w.precedes(v) && (a == nil || v.first.end < a.first.end) {
				a, b = v, w
			}
		}
	}
	return a, b
}

// overwritten returns the time by which v was certainly replaced.
func (r register) overwritten(v *version) time.Duration {
	at := never
	for _, w := range r {
		if v.precedes(w) {
			at = min(at, w.first.end)
		}
	}
	return at
}
