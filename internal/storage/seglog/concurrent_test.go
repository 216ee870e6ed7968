package seglog

import (
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// All read methods run during appends, syncs and rolls, and see only complete, unchanging entries.
func TestReadsDuringAppendsSeeCompleteEntries(t *testing.T) {
	m := newEntryGen(12)
	entries := m.randomEntries(1500, 120)
	offsets := nextOffsets(entries)
	cfg := testConfig(vfs.OS())
	cfg.Dir = t.TempDir()
	l := create(t, cfg)
	var done atomic.Bool
	var wg sync.WaitGroup
	for reader := range 3 {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(reader), 5))
			for last := false; !last; {
				last = done.Load() // read once more after the last append
				readSome(t, l, entries, offsets, rng)
			}
		})
	}
	rng := rand.New(rand.NewPCG(9, 9))
	for rest := entries; len(rest) > 0; {
		n := min(len(rest), 1+rng.IntN(6))
		must(t, l.Append(rest[:n]))
		rest = rest[n:]
		if rng.IntN(10) == 0 {
			must(t, l.Sync())
		}
	}
	done.Store(true)
	wg.Wait()
	must(t, l.Close())
}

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
	i := first + Index(rng.IntN(int(last-first)+1))
	if rng.IntN(2) == 0 {
		i = last - min(Index(rng.IntN(5)), last-first)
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
