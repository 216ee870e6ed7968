package partition

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// BenchmarkProduce measures a 1 KiB batch from submission to response on an in-memory disk, with 50
// batches of ten producers in flight.
func BenchmarkProduce(b *testing.B) {
	setSegmentBytes(b, 1<<30)
	s := openStack(b, memfs.New(), 1)
	defer s.close()
	payload := make([]byte, 1024-batch.HeaderSize)
	const inFlight = 50
	type flying struct {
		batch []byte
		p     *pending
	}
	var queue [inFlight]flying
	for i := range queue {
		queue[i].batch = batchOf(batch.ProducerID(i%10), 0, 0, 1, payload)
	}
	b.ReportAllocs()
	b.SetBytes(1024)
	b.ResetTimer()
	for i := range b.N {
		f := &queue[i%inFlight]
		if f.p != nil {
			must(b, f.p.wait(b).Err)
		}
		resetBatch(f.batch, batch.Sequence(i/10))
		h, _ := batch.CheckProduce(f.batch)
		f.p = newPending()
		must(b, s.partition.Submit(&Submission{Batch: f.batch, Header: h, Done: f.p}))
	}
	for i := range queue {
		if queue[i].p != nil {
			must(b, queue[i].p.wait(b).Err)
		}
	}
}

// resetBatch turns a stored batch back into a client's batch with another sequence.
func resetBatch(b []byte, first batch.Sequence) {
	h, _ := batch.ParseHeader(b)
	copy(b, batchOf(h.ProducerID, 0, first, 1, b[batch.HeaderSize:]))
}

// populatedStateMachine returns a state machine with n producers that have full windows.
func populatedStateMachine(n int) *stateMachine {
	table := dedupe.New(dedupe.RulesVersion, 0)
	table.SetClock(1)
	offset := batch.Offset(0)
	for k := range batch.Sequence(5) {
		for id := range batch.ProducerID(n) {
			table.Record(batch.Identity{ID: id, First: k, Last: k}, offset, 0)
			offset++
		}
	}
	settings := testSettings()
	settings.ProducersMax = n
	return &stateMachine{raft: &raftgroup.Core{}, table: table, pending: dedupe.NewPendingState(table), settings: settings, host: &testHost{}, highWatermark: offset}
}

// BenchmarkSnapshot measures how long the loop blocks at a segment boundary; bytes/producer is the
// memory that the copy holds until it is written. BenchmarkSnapshotEncode measures the background
// work.
func BenchmarkSnapshot(b *testing.B) {
	for _, n := range []int{1000, 100_000, 1_000_000} {
		b.Run(fmt.Sprint("producers=", n), func(b *testing.B) {
			p := populatedStateMachine(n)
			var kept raftgroup.Snapshot
			var before, after runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&before)
			for b.Loop() {
				kept = p.Snapshot()
			}
			b.StopTimer()
			runtime.GC()
			runtime.ReadMemStats(&after)
			b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/float64(n), "bytes/producer")
			runtime.KeepAlive(kept)
			runtime.KeepAlive(p)
		})
	}
}

func BenchmarkSnapshotEncode(b *testing.B) {
	for _, n := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint("producers=", n), func(b *testing.B) {
			body := populatedStateMachine(n).Snapshot().Body
			size := 0
			for b.Loop() {
				size = len(body.AppendTo(nil))
			}
			b.ReportMetric(float64(size)/float64(n), "bytes/producer")
		})
	}
}

// BenchmarkExpire measures the scan for idle producers when none is idle and when all are.
func BenchmarkExpire(b *testing.B) {
	for _, n := range []int{100_000, 1_000_000} {
		p := populatedStateMachine(n)
		now := time.Now()
		p.clockApplied = now.Add(-time.Hour)
		b.Run(fmt.Sprint("none/producers=", n), func(b *testing.B) {
			for b.Loop() {
				if len(p.pending.Idle(0, dedupe.MaxExpiredPerEntry)) > 0 {
					b.Fatal("found an idle producer, want none")
				}
			}
		})
		b.Run(fmt.Sprint("all/producers=", n), func(b *testing.B) {
			for b.Loop() {
				if len(p.pending.Idle(p.idleBefore(now, time.Minute), dedupe.MaxExpiredPerEntry)) != dedupe.MaxExpiredPerEntry {
					b.Fatal("too few idle producers")
				}
			}
		})
		b.Run(fmt.Sprint("rejected/producers=", n), func(b *testing.B) {
			early := p.clockApplied
			for b.Loop() {
				if p.admitProducer(early) == nil {
					b.Fatal("admitProducer succeeded at the limit")
				}
			}
		})
	}
}
