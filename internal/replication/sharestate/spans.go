package sharestate

import (
	"iter"
	"math"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// AllOffsets includes every offset of a partition.
var AllOffsets = share.Range{Next: math.MaxInt64}

// Span is a range of offsets that have the same value.
type Span[V comparable] struct {
	share.Range
	Value V
}

// Spans maps offsets to values. Neighbors with equal values are merged, so equal maps have equal
// spans. The zero value is empty.
type Spans[V comparable] struct {
	list    []Span[V] // ascending, and none is empty
	offsets int64
}

// Offsets returns how many offsets have a value.
func (s *Spans[V]) Offsets() int64 { return s.offsets }

// In yields the parts of the spans that are within r, ascending. The loop must not change s.
func (s *Spans[V]) In(r share.Range) iter.Seq[Span[V]] {
	return func(yield func(Span[V]) bool) {
		for _, span := range s.list[s.firstIn(r):] {
			span.Range = span.Within(r)
			if span.Len() == 0 || !yield(span) {
				return
			}
		}
	}
}

// firstIn returns the position of the first span that ends after the start of r.
func (s *Spans[V]) firstIn(r share.Range) int {
	return sort.Search(len(s.list), func(i int) bool { return s.list[i].Next > r.First })
}

// Set gives the offsets of r a value.
func (s *Spans[V]) Set(r share.Range, value V) {
	if r.Len() == 0 {
		return
	}

	from := s.cut(r)
	to := from
	s.offsets += r.Len()

	if from > 0 && s.list[from-1].Next == r.First && s.list[from-1].Value == value {
		from--
		r.First = s.list[from].First
	}
	if to < len(s.list) && s.list[to].First == r.Next && s.list[to].Value == value {
		r.Next = s.list[to].Next
		to++
	}
	s.list = slices.Replace(s.list, from, to, Span[V]{r, value})
}

// Delete removes the values of the offsets of r.
func (s *Spans[V]) Delete(r share.Range) {
	if r.Len() > 0 {
		s.cut(r)
	}
}

// cut removes r, and returns the position of the first span after it.
func (s *Spans[V]) cut(r share.Range) int {
	from := s.firstIn(r)
	to := from
	for ; to < len(s.list) && s.list[to].First < r.Next; to++ {
		s.offsets -= s.list[to].Within(r).Len()
	}
	if from == to {
		return from
	}

	// The first and the last of these spans may reach beyond r.
	kept := make([]Span[V], 0, 2)
	after := from
	if before := s.list[from]; before.First < r.First {
		before.Next = r.First
		kept = append(kept, before)
		after++
	}
	if rest := s.list[to-1]; rest.Next > r.Next {
		rest.First = r.Next
		kept = append(kept, rest)
	}

	s.list = slices.Replace(s.list, from, to, kept...)
	return after
}

func (s *Spans[V]) clone() Spans[V] { return Spans[V]{list: slices.Clone(s.list), offsets: s.offsets} }
