package dedupe

import (
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// Producers that stay in the table are listed exactly once and unchanged while others come and go
// and the table resizes.
func TestAppendProducerStatesListsEachOnce(t *testing.T) {
	for seed := range testsize.Pick[uint64](8, 40) {
		rng := rand.New(rand.NewPCG(seed, seed))
		table, base := New(Rules2, 0), batch.Offset(0)
		add := func(id batch.ProducerID) {
			table.Record(batch.Identity{ID: id, First: 0, Last: 4}, base, 0)
			base += 5
		}
		stay, others := rng.IntN(3*statesPerCall), rng.IntN(5*statesPerCall)
		for i := range stay {
			add(batch.ProducerID(i))
		}
		come := func() {
			for i := range others {
				add(batch.ProducerID(1<<32 + i))
			}
		}
		there := seed%2 == 0
		if there {
			come()
		}
		var list []ProducerState
		calls := 0
		for from := uint64(0); ; {
			if list, from = table.AppendProducerStates(list, from); from == 0 {
				break
			}
			if calls++; calls > 20 {
				t.Fatalf("seed %d: iteration did not end", seed)
			}
			if there = !there; there {
				come()
				continue
			}
			for i := range others {
				table.Expire([]ExpiredProducer{{ID: batch.ProducerID(1<<32 + i), NextSequence: 5}})
			}
		}
		SortProducerStates(list)
		for i := range stay {
			r := &list[i]
			first, last, at := r.Batch(0)
			if r.ID != batch.ProducerID(i) || r.Epoch() != 0 || r.LastSequence() != 4 || r.Clock() != -1 || r.Batches() != 1 ||
				first != 0 || last != 4 || at != batch.Offset(5*i) {
				t.Fatalf("seed %d: index %d of %d has unexpected state %+v", seed, i, len(list), *r)
			}
		}
		if len(list) > stay && list[stay].ID < 1<<32 {
			t.Fatalf("seed %d: producer %d listed twice", seed, list[stay].ID)
		}
	}
}

// A large table is copied in chunks, so that its goroutine can work in between.
func TestAppendProducerStatesReturnsChunks(t *testing.T) {
	table := New(Rules2, 0)
	for i := range 3 * statesPerCall {
		table.Record(batch.Identity{ID: batch.ProducerID(i)}, batch.Offset(i), 0)
	}
	if list, next := table.AppendProducerStates(nil, 0); len(list) > statesPerCall || next == 0 {
		t.Errorf("first chunk has %d producers and next = %d, want a partial result", len(list), next)
	}
}

// A ProducerState decides as the table did, whatever the table records later.
func TestProducerStateBelow(t *testing.T) {
	table, first := New(Rules2, 0), batch.Identity{ID: 7}
	table.Record(first, 10, 0)
	table.Record(batch.Identity{ID: 7, First: 1, Last: 1}, 20, 0)
	for id, offset := range map[batch.ProducerID]batch.Offset{7: 20, 8: 21, -1: 21} {
		if r, ok := table.ProducerStateBelow(id, offset); ok {
			t.Errorf("ProducerStateBelow(%d, %d) = %+v, want none", id, offset, r)
		}
	}
	r, ok := table.ProducerStateBelow(7, 21)
	want := table.Decide(first)
	table.Record(batch.Identity{ID: 7, Epoch: 1}, 30, 0)
	if !ok || r.ID != 7 || r.Decide(first) != want {
		t.Errorf("state = %+v, %v; want one that decides %+v", r, ok, want)
	}
}
