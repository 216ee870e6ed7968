package keyrules

import "fmt"

// Counts divides accepted records by what happened to them. Each record is in exactly one field.
type Counts struct {
	// Stored had a new idempotency key.
	Stored int64
	// Duplicate and Conflicting had a known key and were dropped. A conflicting record differs from
	// its original.
	Duplicate, Conflicting int64
	// Unchecked had no idempotency key and were stored.
	Unchecked int64
}

const (
	countsBytes = 4 * 8
	// countMax is where a count stops, so that a sum cannot overflow.
	countMax = 1 << 60
)

// Plus returns the sum of c and d.
func (c Counts) Plus(d Counts) Counts { return c.add(d, 1) }

func (c Counts) add(d Counts, sign int64) Counts {
	sum := func(a, b int64) int64 { return min(max(a+sign*b, 0), countMax) }
	return Counts{sum(c.Stored, d.Stored), sum(c.Duplicate, d.Duplicate), sum(c.Conflicting, d.Conflicting), sum(c.Unchecked, d.Unchecked)}
}

// Counts returns the counts of the batch k, for which v is the verdict.
func (v *Verdict) Counts(k *Keys) Counts {
	return Counts{
		Stored: int64(len(v.Added)), Unchecked: int64(k.Missing),
		Duplicate: int64(len(v.Dropped)) - int64(v.Conflicts), Conflicting: int64(v.Conflicts),
	}
}

// Count applies the counts of a duplicates frame, or of a keys frame whose batch has followed it.
func (s *State) Count(c Counts) {
	if s != nil {
		s.counts = s.counts.Plus(c)
	}
}

// Counts returns the sum of all applied counts. No change of the settings resets it.
func (s *State) Counts() Counts { return s.orEmpty().counts }

// size returns the length of the encoding.
func (c Counts) size() int {
	if c == (Counts{}) {
		return 0
	}
	return countsBytes
}

// appendTo appends the fields as four i64, or nothing if all are 0. Cluster version 2 has no counts,
// so its encodings stay the same.
func (c Counts) appendTo(dst []byte) []byte {
	if c.size() == 0 {
		return dst
	}
	for _, n := range [...]int64{c.Stored, c.Duplicate, c.Conflicting, c.Unchecked} {
		dst = order.AppendUint64(dst, uint64(n))
	}
	return dst
}

// parseCounts decodes all of b as written by Counts.appendTo.
func parseCounts(b []byte) (c Counts, err error) {
	if len(b) == countsBytes {
		c = Counts{int64(order.Uint64(b)), int64(order.Uint64(b[8:])), int64(order.Uint64(b[16:])), int64(order.Uint64(b[24:]))}
	}
	if inRange := c.Plus(Counts{}); len(b) != c.size() || c != inRange {
		return Counts{}, fmt.Errorf("invalid counts %+v in %d bytes", c, len(b))
	}
	return c, nil
}
