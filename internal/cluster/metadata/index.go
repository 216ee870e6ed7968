package metadata

import (
	"slices"
	"sort"
)

// chunkMax limits how many elements a change of an index copies.
const chunkMax = 256

// index is an immutable sorted list. An insertion or removal returns a new index that shares all
// but one chunk with the old one. With a flat list and 10,000 topics, each insertion costs 0.3 ms,
// mostly in the garbage collector.
//
// No chunk is empty or longer than chunkMax. Chunks are few, since a new one appears only when
// another overflows.
type index[T any] struct {
	chunks [][]T
}

// newIndex returns the index of a sorted list.
func newIndex[T any](list []T) index[T] {
	var x index[T]
	for chunk := range slices.Chunk(list, chunkMax/2) {
		x.chunks = append(x.chunks, slices.Clip(chunk))
	}
	return x
}

// position is the location, or the insertion point, of an element.
type position struct{ chunk, at int }

// find searches for an element. order compares an element with the target.
func (x index[T]) find(order func(T) int) (p position, found bool) {
	if len(x.chunks) == 0 {
		return position{}, false
	}
	// The last chunk that does not start after the target, or else the first chunk.
	p.chunk = max(0, sort.Search(len(x.chunks), func(i int) bool { return order(x.chunks[i][0]) > 0 })-1)
	chunk := x.chunks[p.chunk]
	p.at = sort.Search(len(chunk), func(i int) bool { return order(chunk[i]) >= 0 })
	return p, p.at < len(chunk) && order(chunk[p.at]) == 0
}

func (x index[T]) at(p position) T { return x.chunks[p.chunk][p.at] }

// inserted returns a copy with e inserted at p.
func (x index[T]) inserted(p position, e T) index[T] {
	if len(x.chunks) == 0 {
		return index[T]{[][]T{{e}}}
	}
	grown := slices.Concat(x.chunks[p.chunk][:p.at], []T{e}, x.chunks[p.chunk][p.at:])
	if len(grown) > chunkMax {
		return x.replaced(p.chunk, slices.Clone(grown[:len(grown)/2]), slices.Clone(grown[len(grown)/2:]))
	}
	return x.replaced(p.chunk, grown)
}

// removed returns a copy without the element at p.
func (x index[T]) removed(p position) index[T] {
	left := slices.Concat(x.chunks[p.chunk][:p.at], x.chunks[p.chunk][p.at+1:])
	if len(left) == 0 {
		return x.replaced(p.chunk)
	}
	return x.replaced(p.chunk, left)
}

// replaced returns a copy with one chunk replaced by others.
func (x index[T]) replaced(chunk int, others ...[]T) index[T] {
	return index[T]{slices.Concat(x.chunks[:chunk], others, x.chunks[chunk+1:])}
}

// all returns a new slice of all elements.
func (x index[T]) all() []T { return slices.Concat(x.chunks...) }

// len returns the number of elements.
func (x index[T]) len() int {
	n := 0
	for _, chunk := range x.chunks {
		n += len(chunk)
	}
	return n
}
