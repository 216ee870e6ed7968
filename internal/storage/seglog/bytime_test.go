package seglog

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// findTimeLinear is the reference for FindTime and NewestTime: it checks every header.
func findTimeLinear(entries []Entry, from, limit batch.Offset, timestamp int64) (found batch.Offset, newest int64) {
	found, newest = limit, -1
	for _, e := range entries {
		if e.Kind != KindBatch {
			continue
		}
		h, _ := batch.ParseHeader(e.Data)
		if h.NextOffset() <= from || h.BaseOffset >= limit {
			continue
		}
		newest = max(newest, h.MaxTimestamp)
		if found == limit && h.MaxTimestamp >= timestamp {
			found = h.BaseOffset
		}
	}
	return found, newest
}

// The results match for any timestamp order and any search range.
func TestFindTimeMatchesLinearSearch(t *testing.T) {
	for seed := range uint64(60) {
		m := newEntryGen(seed)
		l := create(t, testConfig(vfstest.NewDisk(t, testDir)))
		entries := m.randomEntries(int(10+seed*3), 300)
		rising := int64(0)
		for i := range entries {
			if h, ok := batch.ParseHeader(entries[i].Data); entries[i].Kind == KindBatch && ok && seed%3 > 0 {
				rising += m.rng.Int64N(10) - int64(seed%3) // mostly ascending
				batch.SetMaxTimestamp(entries[i].Data[:h.Size], rising)
			}
		}
		must(t, l.Append(entries))
		if seed%4 == 0 {
			must(t, l.DropBefore(l.Segments()[len(l.Segments())/2].First))
		}
		var ends []batch.Offset // end offsets of the batches
		for _, e := range entries {
			if h, _ := batch.ParseHeader(e.Data); e.Kind == KindBatch && h.BaseOffset >= l.FirstOffset() {
				ends = append(ends, h.NextOffset())
			}
		}
		if len(ends) == 0 {
			continue
		}
		for range 300 {
			checkByTime(t, l, entries, ends[m.rng.IntN(len(ends))], m.rng)
		}
		if _, err := l.FindTime(l.FirstOffset()-1, 1, 0); !errors.Is(err, ErrOutOfRange) {
			t.Error(err)
		}
		must(t, l.Close())
	}
}

func checkByTime(t *testing.T, l *Log, entries []Entry, limit batch.Offset, rng *rand.Rand) {
	t.Helper()
	from := l.FirstOffset() + batch.Offset(rng.Int64N(int64(limit-l.FirstOffset()+1)))
	timestamp := rng.Int64N(1000)
	want, wantNewest := findTimeLinear(entries, from, limit, timestamp)
	found, err := l.FindTime(from, limit, timestamp)
	if err != nil || found != want {
		t.Fatalf("FindTime(timestamp %d, from %d, limit %d) = %d, %v, want %d", timestamp, from, limit, found, err, want)
	}
	if newest, err := l.NewestTime(from, limit); err != nil || newest != wantNewest {
		t.Fatalf("NewestTime(%d, %d) = %d, %v, want %d", from, limit, newest, err, wantNewest)
	}
}
