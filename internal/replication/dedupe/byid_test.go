package dedupe

import (
	"math"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"pgregory.net/rapid"
)

// TestByIDAgainstMap compares byID with a Go map. It includes bad hashes: a zero seed gives many
// IDs the same home slot.
func TestByIDAgainstMap(t *testing.T) {
	defer func(old [2]uint64) { seed = old }(seed)
	rapid.Check(t, func(t *rapid.T) {
		anySeed := rapid.OneOf(rapid.SampledFrom([]uint64{0, 1}), rapid.Uint64())
		seed = [2]uint64{anySeed.Draw(t, "seed"), anySeed.Draw(t, "seed")}
		ids := rapid.SampledFrom([]int64{3, 10, 60, 3000}).Draw(t, "ids")
		want := map[batch.ProducerID]int64{}
		m := newByID[int64](rapid.IntRange(0, 5).Draw(t, "capacity"))
		for step := range rapid.Int64Range(1, 300).Draw(t, "steps") {
			id := batch.ProducerID(rapid.Int64Range(0, ids-1).Draw(t, "id"))
			old, known := want[id]
			if v := m.get(id); (v != nil) != known || known && *v != old {
				t.Fatalf("get(%d) = %v, want %d, present %v", id, v, old, known)
			}
			switch {
			case !known:
				if v := m.add(id); *v != 0 {
					t.Fatalf("add(%d) = %d, want 0", id, *v)
				}
				*m.get(id) = step
				want[id] = step
			case rapid.Bool().Draw(t, "remove"):
				m.remove(id)
				delete(want, id)
			}
			checkByID(t, &m, want)
		}
	})
}

func checkByID(t *rapid.T, m *byID[int64], want map[batch.ProducerID]int64) {
	if m.n != len(want) || 4*m.n > 3*len(m.slots) {
		t.Fatalf("%d values in %d slots, want %d", m.n, len(m.slots), len(want))
	}
	for i, tag := range m.tags {
		if tag != m.tags[i%len(m.slots)] {
			t.Fatalf("tag %d is not mirrored: %x", i, m.tags)
		}
	}
	list := m.ascending()
	if len(list) != len(want) {
		t.Fatalf("%d values listed, want %d", len(list), len(want))
	}
	previous := batch.ProducerID(-1)
	for _, e := range list {
		if v, ok := want[e.id]; e.id <= previous || !ok || *e.value != v || m.get(e.id) != e.value {
			t.Fatalf("listed ID %d with value %d after ID %d, want value %d, present %v", e.id, *e.value, previous, v, ok)
		}
		previous = e.id
	}
}

func TestByIDShrinksAfterRemovals(t *testing.T) {
	m := newByID[[80]byte](0)
	for id := range batch.ProducerID(20_000) {
		m.add(id)
	}
	for id := range batch.ProducerID(20_000) {
		m.remove(id)
		if id%1000 == 0 && (m.get(id) != nil || m.get(id+1) == nil) {
			t.Fatalf("after %d removals: ID %d present = %v, ID %d present = %v; want false, true", id+1, id, m.get(id) != nil, id+1, m.get(id+1) != nil)
		}
	}
	if m.n != 0 || len(m.slots) >= shrinkMin {
		t.Errorf("%d values left in %d slots", m.n, len(m.slots))
	}
}

// A byID grows above a load of 3/4, and shrinks below 1/8 once it has shrinkMin slots.
func TestByIDResizeThresholds(t *testing.T) {
	full := newByID[int64](1)
	size := len(full.slots)
	for id := range batch.ProducerID(size * 3 / 4) {
		full.add(id)
	}
	if len(full.slots) != size {
		t.Errorf("%d values use %d slots, want %d", full.n, len(full.slots), size)
	}
	full.add(-1)
	if len(full.slots) == size {
		t.Errorf("%d values still use %d slots, want growth", full.n, size)
	}
	large := newByID[int64](shrinkMin/2 - 1)
	if len(large.slots) != shrinkMin {
		t.Fatalf("slots = %d, want shrinkMin", len(large.slots))
	}
	for id := range batch.ProducerID(shrinkMin/8 + 1) {
		large.add(id)
	}
	for id, want := range []int{0: shrinkMin, 1: 2*(shrinkMin/8-1) + 2} {
		large.remove(batch.ProducerID(id))
		if len(large.slots) != want {
			t.Errorf("%d values use %d slots, want %d", large.n, len(large.slots), want)
		}
	}
}

// The hash range is inclusive, and the full range visits each ID once wherever the free slots are.
func TestByIDBetween(t *testing.T) {
	for first := range batch.ProducerID(300) {
		m := newByID[int](0)
		for id := first; id < first+3; id++ {
			m.add(id)
		}
		count := func(_ batch.ProducerID, visits *int) { *visits++ }
		m.between(0, math.MaxUint64, count)
		for id, visits := range m.all {
			if m.between(hash(id), hash(id), count); *visits != 2 {
				t.Fatalf("ID %d visited %d times, want 2", id, *visits)
			}
		}
	}
}
