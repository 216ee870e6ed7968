package reorder

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// testPartition is the part of a partition that PriorTermWindows needs.
type testPartition struct {
	PriorTermWindows
	table *dedupe.Table
	next  batch.Offset
	now   time.Time
}

func newTestPartition() *testPartition {
	return &testPartition{table: dedupe.New(dedupe.RulesVersion, 0), now: time.Now()}
}

func nth(id batch.ProducerID, n int) batch.Identity {
	return batch.Identity{ID: id, First: batch.Sequence(2 * n), Last: batch.Sequence(2*n + 1)}
}

func (h *testPartition) apply(term batch.Term, s batch.Identity) {
	h.BeginTerm(term, h.next, h.now)
	h.Save(h.table, s.ID)
	h.table.Record(s, h.next, 0)
	h.next += 2
}

// original returns the offset that a retry gets, or -1 if it is rejected.
func (h *testPartition) original(s batch.Identity) batch.Offset {
	d := h.table.Decide(s)
	h.Check(&d, s, h.table, h.next, h.now)
	return d.Base
}

// Compared with a list of all batches, exactly these are recognized: the last five, and the last
// five before each term change unless the producer has caught up. A batch with other boundaries, or
// from before the producer expired, is not.
func TestPriorTermWindowsMatchModel(t *testing.T) {
	type stored struct {
		term batch.Term
		base batch.Offset
	}
	for seed := range uint64(200) {
		rng, h, term := rand.New(rand.NewPCG(seed, 0)), newTestPartition(), batch.Term(1)
		var logs [3][]stored
		var caughtUp [3]batch.Term
		for range 300 {
			if rng.IntN(40) == 0 {
				term++
			}
			id := batch.ProducerID(rng.IntN(len(logs)))
			if rng.IntN(60) == 0 {
				list := []dedupe.ExpiredProducer{{ID: id, NextSequence: nth(id, len(logs[id])).First}}
				h.table.Expire(list)
				h.ProducersRemoved(list)
				logs[id] = nil
			}
			log := append(logs[id], stored{term, h.next})
			logs[id] = log
			h.apply(term, nth(id, len(log)-1))
			n, want := rng.IntN(len(log)), batch.Offset(-1)
			if n+5 >= len(log) || log[n+5].term != log[n].term && caughtUp[id] != term {
				want = log[n].base
			}
			if n == len(log)-1 {
				caughtUp[id] = term
			}
			half := nth(id, n)
			half.Last--
			if got := h.original(nth(id, n)); got != want || h.original(half) != -1 {
				t.Fatalf("seed %d: batch %d of %v: offset = %d, want %d; offset of its first half = %d, want -1", seed, n, log, got, want, h.original(half))
			}
		}
	}
}

func TestPriorTermWindowsAreLimited(t *testing.T) {
	h := newTestPartition()
	for n := range 6 {
		for id := range batch.ProducerID(maxWindows + 1) {
			h.apply(batch.Term(min(n+1, 2)), nth(id, n))
		}
	}
	expect := func(when string, id batch.ProducerID, want batch.Offset) {
		t.Helper()
		if got := h.original(nth(id, 0)); got != want {
			t.Errorf("%s: offset of the first batch of producer %d = %d, want %d", when, id, got, want)
		}
	}
	expect("the oldest window", 0, -1)
	h.next = 2 + math.MaxInt32
	expect("before sequences can wrap", 1, 2)
	h.next++
	expect("after sequences can wrap", 1, -1)

	for id := range batch.ProducerID(maxWindows + 1) {
		h.original(nth(id, 5))
	}
	h.now = h.now.Add(failoverWindow - 1)
	h.Expire(h.now)
	expect("caught up", maxWindows-1, -1)
	expect("caught up past the limit", maxWindows, 2*maxWindows)
	h.now = h.now.Add(1)
	expect("after the failover window", maxWindows, -1)
	h.BeginTerm(3, h.next, h.now)
	expect("in the next term", maxWindows, -1)
}

// A producer that resends only duplicates leaves the new term without an offset. Its batches must
// not push the saved windows out.
func TestDroppedBatchesKeepSavedWindows(t *testing.T) {
	h := newTestPartition()
	drop := func(term batch.Term, s batch.Identity, response batch.Offset) {
		h.BeginTerm(term, h.next, h.now)
		h.Save(h.table, s.ID)
		h.table.RecordDuplicates(s, h.next, response)
	}
	h.apply(1, nth(0, 0))
	drop(1, nth(0, 1), dedupe.NoOffset)
	for n := range maxWindows + 1 {
		drop(2, nth(0, n+2), 0)
	}
	if stored, dropped := h.original(nth(0, 0)), h.original(nth(0, 1)); stored != 0 || dropped != dedupe.NoOffset {
		t.Errorf("retries get %d and %d, want 0 and %d", stored, dropped, dedupe.NoOffset)
	}
}
