package partition

import (
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A queue that is never empty keeps its order and does not grow.
func TestBusyInFlightQueueDoesNotGrow(t *testing.T) {
	var f inFlightQueue
	const pending = 10
	landed := raftid.Index(0)
	for i := range batch.Offset(10_000) {
		f.addStaged(inFlight{base: i, next: i + 1, response: response{held: charge{size: int(i)}}})
		if i%3 == 0 { // proposed together with the next entry
			continue
		}
		f.proposed(raftid.Index(f.queue[f.staged].base)+1, 1)
		join(t, &f, i, response{held: charge{size: -1}})
		for len(f.queue)-f.first > pending {
			b, ok := pop(&f, landed+1)
			if !ok || b.base != batch.Offset(landed) || b.response.held.size != int(landed) || len(b.retries) != 0 && b.retries[0].held.size != -1 {
				t.Fatalf("popped %+v, %v; want base %d", b, ok, landed)
			}
			landed++
			if _, again := pop(&f, landed); again {
				t.Fatal("popped twice")
			}
		}
	}
	if c := cap(f.queue); c > 8*pending {
		t.Fatalf("queue capacity = %d with %d entries in flight", c, pending)
	}
	seen := landed
	f.eachUnapplied(func(b *inFlight) {
		if b.base != batch.Offset(seen) {
			t.Fatalf("visited base %d, want %d", b.base, seen)
		}
		seen++
	})
}

func TestWithdrawRemovesOnlyStagedEntries(t *testing.T) {
	var f inFlightQueue
	f.addStaged(inFlight{base: 0, next: 1, response: response{held: charge{size: 1}}})
	f.proposed(7, 1)
	f.addStaged(inFlight{base: 1, next: 2, response: response{held: charge{size: 2}}})
	join(t, &f, 1, response{held: charge{size: 3}})
	if w := f.withdraw(); len(w) != 1 || w[0].response.held.size != 2 || len(w[0].retries) != 1 || w[0].retries[0].held.size != 3 {
		t.Fatalf("withdrawn %+v", w)
	}
	if b, ok := pop(&f, 7); !ok || b.base != 0 {
		t.Fatalf("proposed entry was withdrawn too: %+v", b)
	}
}

// join adds a retry of the batch at base.
func join(t *testing.T, f *inFlightQueue, base batch.Offset, w response) {
	t.Helper()
	b, _ := f.find(base)
	if b == nil {
		t.Fatalf("nothing is in flight at %d", base)
	}
	b.retries = append(b.retries, w)
}

// pop marks an entry as applied and removes it.
func pop(f *inFlightQueue, index raftid.Index) (inFlight, bool) {
	if f.markApplied(index, 1) == nil {
		return inFlight{}, false
	}
	return f.pop(index)
}
