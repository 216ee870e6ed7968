package dedupe

import (
	"cmp"
	"encoding/binary"
	"hash/maphash"
	"math/bits"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// byID maps producer IDs to values. It is a linear-probing hash table that stores values inline,
// with one tag byte per slot; tags are compared eight at a time and rule out nearly all other IDs.
// A lookup among a million producers therefore costs one cache miss. A Go map into a slice costs
// three, which made Decide three times slower. The table holds no pointers for the garbage
// collector to scan.
//
// Invariants, where h is the home slot of an ID:
//   - tags[i] is 0 for a free slot and has tagTaken set otherwise; tags[i+k*len(slots)] == tags[i],
//     so eight tags can be read at any position
//   - no slot between h and the ID's slot, wrapping at the end, is free
//   - at most three quarters of the slots are taken
type byID[T any] struct {
	tags  []uint8 // len(slots) + 8
	slots []slot[T]
	n     int
}

type slot[T any] struct {
	id    batch.ProducerID
	value T
}

// shrinkMin is the smallest number of slots at which a byID shrinks.
const shrinkMin = 1024

// tagTaken marks an occupied slot. The other seven bits of the tag come from the ID's hash.
const tagTaken = 0x80

// eightTimes broadcasts a byte to all eight bytes of a word.
const eightTimes = 0x0101010101010101

// seed prevents hash flooding by clients, which choose the IDs they send. It affects memory layout
// only.
var seed = [2]uint64{maphash.Comparable(maphash.MakeSeed(), 0), maphash.Comparable(maphash.MakeSeed(), 0)}

// hash mixes an ID with the seed in two multiply-and-fold rounds, at a third of the cost of
// maphash.Comparable.
func hash(id batch.ProducerID) uint64 {
	hi, lo := bits.Mul64(uint64(id)^seed[0], seed[1])
	hi, lo = bits.Mul64(lo^seed[0], hi^seed[1])
	return hi ^ lo
}

// newByID returns a byID with capacity for 1.5*n values.
func newByID[T any](n int) byID[T] {
	size := 2*n + 2
	return byID[T]{tags: make([]uint8, size+8), slots: make([]slot[T], size)}
}

// home returns the first slot to probe for id, and its tag. The slot is monotonic in the hash, so
// rebuild reads and writes slots sequentially.
func (m *byID[T]) home(id batch.ProducerID) (slot int, tag uint8) {
	hi, lo := bits.Mul64(hash(id), uint64(len(m.slots)))
	return int(hi), tagTaken | uint8(lo>>56)
}

// wrap reduces a slot index modulo the table size.
func (m *byID[T]) wrap(i int) int {
	for i >= len(m.slots) { // repeats only with fewer than eight slots
		i -= len(m.slots)
	}
	return i
}

// find returns the slot of id, or -1.
func (m *byID[T]) find(id batch.ProducerID) int {
	if m.n == 0 {
		return -1
	}
	i, tag := m.home(id)
	for {
		word := binary.LittleEndian.Uint64(m.tags[i:])
		// A byte of differs is 0 where the tag matches. The bit trick finds the lowest such byte,
		// and may also report higher bytes that are 1; the ID comparison skips those.
		differs := word ^ uint64(tag)*eightTimes
		for equal := (differs - eightTimes) &^ differs & (tagTaken * eightTimes); equal != 0; equal &= equal - 1 {
			if k := m.wrap(i + bits.TrailingZeros64(equal)/8); m.slots[k].id == id {
				return k
			}
		}
		if ^word&(tagTaken*eightTimes) != 0 { // a free slot ends the probe
			return -1
		}
		i = m.wrap(i + 8)
	}
}

// get returns the value for id, or nil. The pointer is valid until the next add or remove.
func (m *byID[T]) get(id batch.ProducerID) *T {
	if i := m.find(id); i >= 0 {
		return &m.slots[i].value
	}
	return nil
}

// add inserts a zero value for id, which must be absent. The pointer is valid until the next add or
// remove.
func (m *byID[T]) add(id batch.ProducerID) *T {
	if 4*(m.n+1) > 3*len(m.slots) {
		m.rebuild()
	}
	i, tag := m.home(id)
	for m.tags[i] != 0 {
		i = m.wrap(i + 1)
	}
	m.n++
	m.setTag(i, tag)
	m.slots[i].id = id
	return &m.slots[i].value
}

// remove deletes id, which must be present. It shifts later values back into the freed slot, which
// would otherwise end their probes early.
func (m *byID[T]) remove(id batch.ProducerID) {
	free := m.find(id)
	for i := m.wrap(free + 1); m.tags[i] != 0; i = m.wrap(i + 1) {
		if home, tag := m.home(m.slots[i].id); m.probeDistance(home, i) >= m.probeDistance(free, i) {
			m.setTag(free, tag)
			m.slots[free] = m.slots[i]
			free = i
		}
	}
	m.setTag(free, 0)
	m.slots[free] = slot[T]{}
	m.n--
	if len(m.slots) >= shrinkMin && m.n < len(m.slots)/8 {
		m.rebuild()
	}
}

// probeDistance returns the number of probe steps between two slots.
func (m *byID[T]) probeDistance(from, to int) int { return m.wrap(to - from + len(m.slots)) }

func (m *byID[T]) setTag(i int, tag uint8) {
	for ; i < len(m.tags); i += len(m.slots) {
		m.tags[i] = tag
	}
}

// rebuild grows or shrinks the table to a capacity of 1.5 times its current count.
func (m *byID[T]) rebuild() {
	old := *m
	*m = newByID[T](old.n)
	for i := range old.slots {
		if old.tags[i] != 0 {
			*m.add(old.slots[i].id) = old.slots[i].value
		}
	}
}

// all yields every value in unspecified order.
func (m *byID[T]) all(yield func(batch.ProducerID, *T) bool) {
	for i := range m.slots {
		if m.tags[i] != 0 && !yield(m.slots[i].id, &m.slots[i].value) {
			return
		}
	}
}

// between visits the values whose IDs hash into [from, to]. They occupy the slots from the home of
// from to the first free slot at or after the home of to.
func (m *byID[T]) between(from, to uint64, visit func(batch.ProducerID, *T)) {
	if m.n == 0 {
		return
	}
	first, _ := bits.Mul64(from, uint64(len(m.slots)))
	last, _ := bits.Mul64(to, uint64(len(m.slots)))
	for at := int(first); at < int(first)+len(m.slots); at++ {
		i := m.wrap(at)
		if m.tags[i] == 0 {
			if at >= int(last) {
				return
			}
			continue
		}
		if h := hash(m.slots[i].id); from <= h && h <= to {
			visit(m.slots[i].id, &m.slots[i].value)
		}
	}
}

// clone returns a copy that is independent of m if T contains no pointers.
func (m *byID[T]) clone() byID[T] {
	return byID[T]{tags: slices.Clone(m.tags), slots: slices.Clone(m.slots), n: m.n}
}

// idValue is an ID and a pointer to its value in a byID.
type idValue[T any] struct {
	id    batch.ProducerID
	value *T
}

// ascending returns all values sorted by ID. The pointers are valid until the next add or remove.
func (m *byID[T]) ascending() []idValue[T] {
	list := make([]idValue[T], 0, m.n)
	for id, value := range m.all {
		list = append(list, idValue[T]{id, value})
	}
	slices.SortFunc(list, func(a, b idValue[T]) int { return cmp.Compare(a.id, b.id) })
	return list
}
