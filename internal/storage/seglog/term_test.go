package seglog

import (
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// TestEndOfTerm: through appends, cuts by later leaders and retention, the log finds what a walk over its entries finds.
func TestEndOfTerm(t *testing.T) {
	for seed := range uint64(60) {
		rng := rand.New(rand.NewPCG(seed, 7))
		l, m := create(t, testConfig(newDisk(t))), newMaker(seed)
		var entries []Entry // of the whole log from index 2 on
		for range 25 {
			switch rng.IntN(5) {
			case 0: // a later leader has another end
				keep := rng.IntN(len(entries) + 1)
				if from := Index(2 + keep); from > l.FirstIndex() {
					must(t, l.TruncateSuffix(from))
					entries = entries[:keep]
					m.replace(entries)
				}
			case 1:
				segments := l.Segments()
				must(t, l.DropBefore(segments[rng.IntN(len(segments))].First))
			case 2:
				must(t, l.Roll())
			default:
				more := m.several(rng.IntN(30), 200)
				must(t, l.Append(more))
				entries = append(entries, more...)
			}
			for term := range m.next.term + 2 {
				end, last, err := l.EndOfTerm(term)
				must(t, err)
				if wantEnd, wantLast := endOfTermByWalk(entries, l.FirstOffset(), term); end != wantEnd || last != wantLast {
					t.Fatalf("seed %d: term %d ends at %d, the last batch before has term %d; want %d and %d", seed, term, end, last, wantEnd, wantLast)
				}
			}
		}
		must(t, l.Close())
	}
}

// endOfTermByWalk is EndOfTerm of a log that has the batches from first on.
func endOfTermByWalk(entries []Entry, first batch.Offset, term batch.Term) (end batch.Offset, last batch.Term) {
	end = first
	for _, e := range entries {
		if h, ok := batch.ParseHeader(e.Data); e.Kind == KindBatch && ok && h.BaseOffset >= first && e.Term <= term {
			end, last = h.NextOffset(), e.Term
		}
	}
	return end, last
}
