package producer

import (
	"math/bits"
	"sync"
)

// The memory of batches is reused, or else every byte that is sent would be garbage.
var (
	dataPool slicePool[byte]
	sendPool slicePool[send]
)

// slicePool holds slices whose capacities are powers of two, so a slice is at least half used unless it
// was taken for more. It is safe for concurrent use.
type slicePool[T any] struct {
	byBits [bits.UintSize]sync.Pool
}

// get returns an empty slice with room for n elements.
func (p *slicePool[T]) get(n int) []T {
	class := bits.Len(uint(max(n, 1) - 1))
	if s, ok := p.byBits[class].Get().(*[]T); ok {
		return (*s)[:0]
	}
	return make([]T, 0, 1<<class)
}

// put takes a result of get that nothing refers to anymore.
func (p *slicePool[T]) put(s []T) {
	p.byBits[bits.Len(uint(cap(s)-1))].Put(&s)
}

// withRoom returns the elements of s in a slice with room for n more. s must be a result of get, and
// must not be used afterward.
func (p *slicePool[T]) withRoom(s []T, n int) []T {
	if n <= cap(s)-len(s) {
		return s
	}

	larger := append(p.get(len(s)+n), s...)
	clear(s) // it may have pointers
	p.put(s)
	return larger
}
