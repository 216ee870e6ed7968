package metadata

import (
	"slices"
	"sort"
)

// chunkMax bounds the part of an index that a change copies.
const chunkMax = 256

// index is an ordered list that never changes: an insertion or a removal makes a new one, which shares all but one
// chunk with the old one. (A flat list was tried: with 10,000 topics each new one cost 0.3 ms, mostly for the garbage
// collector.)
//
// No chunk is empty or longer than chunkMax. So there are never more chunks than elements, and few of them: a chunk is
// made by filling another one.
type index[T any] struct {
	chunks [][]T
}

// newIndex returns the index of a list that is in order.
func newIndex[T any](list []T) index[T] {
	var x index[T]
	for chunk := range slices.Chunk(list, chunkMax/2) {
		x.chunks = append(x.chunks, slices.Clip(chunk))
	}
	return x
}

// place is where in an index an element is or would be.
type position struct{ chunk, at int }

// find looks for an element. order compares an element with the wanted one.
func (x index[T]) find(order func(T) int) (p position, found bool) {
	if len(x.chunks) == 0 {
		return position{}, false
	}
	// The last chunk that does not begin behind the wanted element; the first one if all do.
	p.chunk = max(0, sort.Search(len(x.chunks), func(i int) bool { return order(x.chunks[i][0]) > 0 })-1)
	chunk := x.chunks[p.chunk]
	p.at = sort.Search(len(chunk), func(i int) bool { return order(chunk[i]) >= 0 })
	return p, p.at < len(chunk) && order(chunk[p.at]) == 0
}

func (x index[T]) at(p position) T { return x.chunks[p.chunk][p.at] }

// inserted returns an index that has e at a place too.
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

// removed returns an index without the element at a place.
func (x index[T]) removed(p position) index[T] {
	left := slices.Concat(x.chunks[p.chunk][:p.at], x.chunks[p.chunk][p.at+1:])
	if len(left) == 0 {
		return x.replaced(p.chunk)
	}
	return x.replaced(p.chunk, left)
}

// replaced returns an index with other chunks in the place of one.
func (x index[T]) replaced(chunk int, others ...[]T) index[T] {
	return index[T]{slices.Concat(x.chunks[:chunk], others, x.chunks[chunk+1:])}
}

// all returns a new list of all elements.
func (x index[T]) all() []T { return slices.Concat(x.chunks...) }
