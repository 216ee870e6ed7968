package seglog

import (
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// The results match through appends, truncations and retention.
func TestEndOfTermMatchesLinearSearch(t *testing.T) {
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 7))
		l, m := create(t, testConfig(vfstest.NewDisk(t, testDir))), newEntryGen(seed)
		var entries []Entry // the whole log, from index 2
		for range 25 {
			switch rng.IntN(5) {
			case 0: // a new leader has a different suffix
				keep := rng.IntN(len(entries) + 1)
				if from := raftid.Index(2 + keep); from > l.FirstIndex() {
					must(t, l.TruncateSuffix(from))
					entries = entries[:keep]
					m.resumeAfter(entries)
				}
			case 1:
				segments := l.Segments()
				must(t, l.DropBefore(segments[rng.IntN(len(segments))].First))
			case 2:
				must(t, l.Roll())
			default:
				more := m.randomEntries(rng.IntN(30), 200)
				must(t, l.Append(more))
				entries = append(entries, more...)
			}
			for term := range m.next.term + 2 {
				end, last, err := l.EndOfTerm(term)
				must(t, err)
				if wantEnd, wantLast := endOfTermByWalk(entries, l.FirstOffset(), term); end != wantEnd || last != wantLast {
					t.Fatalf("seed %d: EndOfTerm(%d) = %d, %d, want %d, %d", seed, term, end, last, wantEnd, wantLast)
				}
			}
		}
		must(t, l.Close())
	}
}

// endOfTermByWalk is the reference for EndOfTerm on a log that starts at offset first.
func endOfTermByWalk(entries []Entry, first batch.Offset, term batch.Term) (end batch.Offset, last batch.Term) {
	end = first
	for _, e := range entries {
		if h, ok := batch.ParseHeader(e.Data); e.Kind == KindBatch && ok && h.BaseOffset >= first && e.Term <= term {
			end, last = h.NextOffset(), e.Term
		}
	}
	return end, last
}
