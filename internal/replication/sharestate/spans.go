package sharestate

import (
	"iter"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// AllOffsets includes every offset of a partition.
var AllOffsets = share.Range{Next: math.MaxInt64}

// A change moves the spans of only one chunk, so it stays cheap among 100,000 delayed records. A full
// chunk is split, and neighbors are joined if they have at most chunkJoin spans together.
const (
	chunkMax  = 64
	chunkJoin = 48
)

// Span is a range of offsets that have the same value.
type Span[V comparable] struct {
	share.Range
	Value V
}

// Spans maps offsets to values. Neighbors with equal values are merged, so equal maps have equal
// spans. The zero value is empty.
type Spans[V comparable] struct {
	chunks  [][]Span[V] // ascending, and no chunk or span is empty
	offsets int64
}

// Offsets returns how many offsets have a value.
func (s *Spans[V]) Offsets() int64 { return s.offsets }

// In yields the parts of the spans that are within r, ascending. The loop must not change s.
func (s *Spans[V]) In(r share.Range) iter.Seq[Span[V]] {
	return func(yield func(Span[V]) bool) {
		for c, i := s.search(r.First); c < len(s.chunks); c, i = c+1, 0 {
			for _, span := range s.chunks[c][i:] {
				span.Range = span.Within(r)
				if span.Len() == 0 || !yield(span) {
					return
				}
			}
		}
	}
}

// At returns the value of an offset, and whether it has one.
func (s *Spans[V]) At(offset batch.Offset) (value V, found bool) {
	if c, i := s.search(offset); c < len(s.chunks) && s.chunks[c][i].First <= offset {
		return s.chunks[c][i].Value, true
	}
	return value, false
}

// search returns the chunk and the index of the first span that ends after an offset. Without such a
// span it returns the number of chunks, and 0.
func (s *Spans[V]) search(offset batch.Offset) (c, i int) {
	// The searches are written out, because they take much of an ordered queue's time.
	c, above := 0, len(s.chunks)
	if above == 0 || s.endOf(above-1) <= offset {
		return above, 0
	}
	for c < above {
		if middle := (c + above) / 2; s.endOf(middle) > offset {
			above = middle
		} else {
			c = middle + 1
		}
	}

	chunk := s.chunks[c]
	for above = len(chunk); i < above; {
		if middle := (i + above) / 2; chunk[middle].Next > offset {
			above = middle
		} else {
			i = middle + 1
		}
	}
	return c, i
}

// endOf returns the offset after a chunk.
func (s *Spans[V]) endOf(c int) batch.Offset { return s.chunks[c][len(s.chunks[c])-1].Next }

// Set gives the offsets of r a value.
func (s *Spans[V]) Set(r share.Range, value V) { s.replace(r, value, nil) }

// replace is Set, and passes what it removes to a function like cut.
func (s *Spans[V]) replace(r share.Range, value V, removed func(offsets int64, old *V)) {
	if r.Len() == 0 {
		return
	}

	c, i := s.cut(r, removed)
	s.offsets += r.Len()

	before := s.before(c, i)
	joinsBefore := before != nil && before.Next == r.First && before.Value == value
	joinsAfter := c < len(s.chunks) && s.chunks[c][i].First == r.Next && s.chunks[c][i].Value == value
	switch {
	case joinsBefore && joinsAfter:
		before.Next = s.chunks[c][i].Next
		s.remove(c, i, i+1)
	case joinsBefore:
		before.Next = r.Next
	case joinsAfter:
		s.chunks[c][i].First = r.First
	default:
		s.insert(c, i, Span[V]{r, value})
	}
}

// before returns the span that precedes a result of search, or nil.
func (s *Spans[V]) before(c, i int) *Span[V] {
	switch {
	case i > 0:
		return &s.chunks[c][i-1]
	case c > 0:
		return &s.chunks[c-1][len(s.chunks[c-1])-1]
	}
	return nil
}

// Delete removes the values of the offsets of r.
func (s *Spans[V]) Delete(r share.Range) {
	s.cut(r, nil)
}

// cut removes r, and returns the place of the first span after it, like search. Unless removed is nil, it
// gets each value with the number of offsets that lose it.
func (s *Spans[V]) cut(r share.Range, removed func(offsets int64, old *V)) (c, i int) {
	note := func(span *Span[V]) {
		n := span.Within(r).Len()
		s.offsets -= n
		if removed != nil {
			removed(n, &span.Value)
		}
	}

	for {
		c, i = s.search(r.First)
		if c == len(s.chunks) || s.chunks[c][i].First >= r.Next || r.Len() == 0 {
			return c, i
		}

		chunk := s.chunks[c]
		span := chunk[i]
		note(&chunk[i])

		switch {
		case span.First < r.First && span.Next > r.Next:
			chunk[i].First = r.Next
			span.Next = r.First
			s.insert(c, i, span)
		case span.First < r.First:
			chunk[i].Next = r.First
		case span.Next > r.Next:
			chunk[i].First = r.Next
			return c, i
		default:
			end := i + 1
			for ; end < len(chunk) && chunk[end].Next <= r.Next; end++ {
				note(&chunk[end])
			}
			s.remove(c, i, end)
		}
	}
}

// insert adds a span at a result of search.
func (s *Spans[V]) insert(c, i int, span Span[V]) {
	if c == len(s.chunks) {
		if c == 0 || len(s.chunks[c-1]) == chunkMax {
			s.chunks = append(s.chunks, make([]Span[V], 0, min(1+c*chunkMax, chunkMax)))
		}
		c = len(s.chunks) - 1
		i = len(s.chunks[c])
	}

	if chunk := s.chunks[c]; len(chunk) == chunkMax {
		const half = chunkMax / 2
		s.chunks = slices.Insert(s.chunks, c+1, slices.Clone(chunk[half:]))
		s.chunks[c] = slices.Delete(chunk, half, chunkMax)
		if i > half {
			c++
			i -= half
		}
	}
	s.chunks[c] = slices.Insert(s.chunks[c], i, span)
}

// remove removes some spans of a chunk.
func (s *Spans[V]) remove(c, from, to int) {
	s.chunks[c] = slices.Delete(s.chunks[c], from, to)

	switch n := len(s.chunks[c]); {
	case n == 0:
	case c > 0 && len(s.chunks[c-1])+n <= chunkJoin:
		s.chunks[c-1] = append(s.chunks[c-1], s.chunks[c]...)
	case c+1 < len(s.chunks) && n+len(s.chunks[c+1]) <= chunkJoin:
		s.chunks[c] = append(s.chunks[c], s.chunks[c+1]...)
		c++
	default:
		return
	}
	s.chunks = slices.Delete(s.chunks, c, c+1)
}

// count returns the number of spans.
func (s *Spans[V]) count() (n int) {
	for _, chunk := range s.chunks {
		n += len(chunk)
	}
	return n
}

func (s *Spans[V]) clone() Spans[V] {
	clone := Spans[V]{offsets: s.offsets}
	for _, chunk := range s.chunks {
		clone.chunks = append(clone.chunks, slices.Clone(chunk))
	}
	return clone
}
