package dedupe

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// filled returns a table of n producers with full windows. Like real IDs, theirs come from a few
// blocks.
func filled(n int) (*Table, []batch.ProducerID) {
	t := New(Rules2, 0)
	t.SetClock(1_790_000_000_000)
	ids := make([]batch.ProducerID, n)
	for i := range ids {
		ids[i] = batch.ProducerID(4711+i%3)<<32 | batch.ProducerID(i/3)
	}
	base := batch.Offset(0)
	for k := range batch.Sequence(windowMax) {
		for _, id := range ids {
			t.Record(batch.Identity{ID: id, First: 10 * k, Last: 10*k + 9}, base, 0)
			base += 10
		}
	}
	return t, ids
}

// identityCount is a power of two, because a division would cost as much as a decision.
const identityCount = 1 << 16

// identitiesFor returns batches of random producers, so that lookups in a large table miss the
// cache.
func identitiesFor(ids []batch.ProducerID, first batch.Sequence) []batch.Identity {
	rng := rand.New(rand.NewPCG(1, 2))
	identities := make([]batch.Identity, identityCount)
	for i := range identities {
		identities[i] = batch.Identity{ID: ids[rng.IntN(len(ids))], First: first, Last: first + 9}
	}
	return identities
}

func BenchmarkDecide(b *testing.B) {
	for _, n := range []int{1, 1000, 1_000_000} {
		table, ids := filled(n)
		pendingState := NewPendingState(table)
		for _, c := range []struct {
			name  string
			first batch.Sequence
			want  Outcome
		}{{"append", 50, Append}, {"duplicate", 20, Duplicate}} {
			identities := identitiesFor(ids, c.first)
			b.Run(fmt.Sprintf("table/producers=%d/%s", n, c.name), func(b *testing.B) {
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					if table.Decide(identities[i%identityCount]).Outcome != c.want {
						b.Fatal("unexpected outcome")
					}
				}
			})
			b.Run(fmt.Sprintf("pending/producers=%d/%s", n, c.name), func(b *testing.B) {
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					if pendingState.Decide(identities[i%identityCount]).Outcome != c.want {
						b.Fatal("unexpected outcome")
					}
				}
			})
		}
	}
}

// BenchmarkDecideWithPendingExpiry measures Decide while other producers' expiry is pending.
func BenchmarkDecideWithPendingExpiry(b *testing.B) {
	table, ids := filled(1000)
	pendingState := NewPendingState(table)
	for i := range batch.ProducerID(100) {
		table.Record(batch.Identity{ID: 1<<40 + i}, 1<<40, 0)
		pendingState.Expire([]ExpiredProducer{{ID: 1<<40 + i, NextSequence: 1}})
	}
	identities := identitiesFor(ids, 50)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if pendingState.Decide(identities[i%identityCount]).Outcome != Append {
			b.Fatal("outcome is not Append")
		}
	}
}

// BenchmarkRecord measures a batch's path through a leader: decide, propose, decide again, apply.
func BenchmarkRecord(b *testing.B) {
	table, ids := filled(1000)
	pendingState := NewPendingState(table)
	identities := make([]batch.Identity, len(ids))
	for i, id := range ids {
		identities[i] = batch.Identity{ID: id, First: 50, Last: 59}
	}
	base := batch.Offset(1 << 40)
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		s := &identities[i%len(identities)]
		i++
		if pendingState.Decide(*s).Outcome != Append {
			b.Fatal("outcome is not Append")
		}
		pendingState.Record(*s, base, 0)
		table.Record(*s, base, 0)
		pendingState.Applied(*s)
		base += 10
		s.First = batch.AddSequence(s.First, 10)
		s.Last = batch.AddSequence(s.Last, 10)
	}
}

// BenchmarkMemory reports the total heap cost of one producer with a full window.
func BenchmarkMemory(b *testing.B) {
	for _, n := range []int{1, 1000, 100_000, 1_000_000} {
		b.Run(fmt.Sprintf("producers=%d", n), func(b *testing.B) {
			for b.Loop() {
				tables := max(1, 10_000/n)
				before := heapBytes()
				kept := make([]*Table, tables)
				for i := range kept {
					kept[i], _ = filled(n)
				}
				b.ReportMetric(float64(heapBytes()-before)/float64(n*tables), "B/producer")
				runtime.KeepAlive(kept)
			}
		})
	}
}

// BenchmarkDigestsMemory reports what a producer costs more, on the heap and in a snapshot, once all
// five of its batches are removed.
func BenchmarkDigestsMemory(b *testing.B) {
	const n = 100_000
	for b.Loop() {
		table, _ := filled(n)
		table.KeepDigests(nil) // switches the rules
		list := digestsFor(table, NewPendingState(table).WithoutDigest(batch.MaxBaseOffset, n*windowMax))
		encoded := len(table.AppendTo(nil))
		before := heapBytes()

		table.KeepDigests(list)
		b.ReportMetric(float64(heapBytes()-before)/n, "heap-B/producer")
		b.ReportMetric(float64(len(table.AppendTo(nil))-encoded)/n, "snapshot-B/producer")
		runtime.KeepAlive(list)
	}
}

func heapBytes() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

func BenchmarkSnapshot(b *testing.B) {
	table, _ := filled(100_000)
	data := table.AppendTo(nil)
	b.Run("append", func(b *testing.B) {
		b.SetBytes(int64(len(data)))
		for b.Loop() {
			data = table.AppendTo(data[:0])
		}
	})
	b.Run("parse", func(b *testing.B) {
		b.SetBytes(int64(len(data)))
		for b.Loop() {
			if _, err := Parse(data); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkIdle measures Idle when all producers are idle and when none is.
func BenchmarkIdle(b *testing.B) {
	table, _ := filled(100_000)
	pendingState := NewPendingState(table)
	for _, limit := range []int{1, 100, MaxExpiredPerEntry} {
		b.Run(fmt.Sprintf("producers=100000/limit=%d", limit), func(b *testing.B) {
			for b.Loop() {
				if len(pendingState.Idle(table.Clock(), limit)) != limit {
					b.Fatal("Idle returned too few producers")
				}
			}
		})
	}
	b.Run("producers=100000/none", func(b *testing.B) {
		for b.Loop() {
			if pendingState.Idle(table.Clock()-1, 1) != nil {
				b.Fatal("Idle returned producers, want none")
			}
		}
	})
}

func BenchmarkClone(b *testing.B) {
	for _, n := range []int{1, 1000, 100_000, 1_000_000} {
		table, _ := filled(n)
		b.Run(fmt.Sprintf("producers=%d", n), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				table.Clone()
			}
		})
	}
}

// BenchmarkAppendProducerStates measures how long one step of DescribeProducers blocks a partition.
func BenchmarkAppendProducerStates(b *testing.B) {
	table, _ := filled(100_000)
	list := make([]ProducerState, 0, 100_000)
	from := uint64(0)
	for b.Loop() {
		if list, from = table.AppendProducerStates(list, from); from == 0 {
			list = list[:0]
		}
	}
}
