package sharestate

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestSpansMatchAModelAcrossChunks(t *testing.T) {
	const offsets = 20 * chunkMax
	rng := rand.New(rand.NewPCG(1, 3))
	var s Spans[int]
	var model [offsets]int // 0 is no value

	for step := range 20_000 {
		// Phases of growth alternate with phases in which most changes are deletions.
		value := rng.IntN(4)
		if step/2500%2 == 1 && rng.IntN(4) > 0 {
			value = 0
		}
		length := 1 + rng.IntN(3)
		if rng.IntN(500) == 0 {
			length = rng.IntN(4 * chunkMax)
		}

		first := batch.Offset(rng.IntN(offsets))
		r := share.Range{First: first, Next: min(first+batch.Offset(length), offsets)}
		if value == 0 {
			s.Delete(r)
		} else {
			s.Set(r, value)
		}
		for at := r.First; at < r.Next; at++ {
			model[at] = value
		}

		if got, _ := s.At(first); got != model[first] {
			t.Fatalf("step %d: offset %d has %d, want %d", step, first, got, model[first])
		}
		if step%10 == 0 {
			checkSpans(t, &s, model[:])
		}
	}
}

func checkSpans(t *testing.T, s *Spans[int], model []int) {
	t.Helper()
	var want []Span[int]
	var count int64
	for at, value := range model {
		switch last := len(want) - 1; {
		case value == 0:
			continue
		case at > 0 && model[at-1] == value:
			want[last].Next++
		default:
			want = append(want, Span[int]{share.Range{First: batch.Offset(at), Next: batch.Offset(at + 1)}, value})
		}
		count++
	}

	if got := slices.Collect(s.In(AllOffsets)); !slices.Equal(got, want) || s.Offsets() != count {
		t.Fatalf("%d offsets in the spans\n%v, want %d in\n%v", s.Offsets(), got, count, want)
	}
	if len(s.chunks) > 2+len(want)/(chunkMax/4) {
		t.Fatalf("%d spans take %d chunks", len(want), len(s.chunks))
	}
}
