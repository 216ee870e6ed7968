package seglog

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// nextOffsets returns the offset after each entry of a whole log.
func nextOffsets(entries []Entry) []batch.Offset {
	offsets := make([]batch.Offset, len(entries))
	at := logPosition{index: 2, term: 1}
	for k, e := range entries {
		at = follow(at, e)
		offsets[k] = at.offset
	}
	return offsets
}

// readSome reads an entry and some batches, and reports whether they had already been dropped.
func readSome(t *testing.T, l *Log, entries []Entry, offsets []batch.Offset, rng *rand.Rand) (late bool) {
	// in this order, so that next is not beyond last
	first, next, last := l.FirstIndex(), l.NextOffset(), l.LastIndex()
	if last < first {
		return false
	}
	removed := func(err error) bool {
		isRemoved := errors.Is(err, ErrOutOfRange) && l.FirstIndex() > first
		late = late || isRemoved
		return isRemoved
	}
	i := first + raftid.Index(rng.IntN(int(last-first)+1))
	if rng.IntN(2) == 0 {
		i = last - min(raftid.Index(rng.IntN(5)), last-first)
	}
	got, err := l.Entry(i)
	if !removed(err) && (err != nil || !equal(got, entries[i-2])) {
		t.Errorf("Entry(%d) differs or failed: %v", i, err)
	}
	if term, err := l.Term(i); !removed(err) && (err != nil || term != entries[i-2].Term) {
		t.Errorf("Term(%d) = %d, %v, want the appended term", i, term, err)
	}
	from := batch.Offset(0)
	if first > 2 {
		from = offsets[first-3]
	}
	if next > offsets[last-2] || next == from {
		return late
	}
	from += batch.Offset(rng.Int64N(int64(next - from)))
	ranges, err := l.Locate(from, next, rng.IntN(5000), true, nil)
	if err == nil {
		var b []byte
		if b, err = l.Read(nil, ranges); err == nil && !holds(b, entries, int64(from)) {
			t.Errorf("read from offset %d to %d returned %d wrong bytes", from, next, len(b))
		}
	}
	if err != nil && !removed(err) {
		t.Errorf("read from offset %d to %d: %v", from, next, err)
	}
	return late
}
