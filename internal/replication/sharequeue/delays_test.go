package sharequeue

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// newDelayFixture has one record, and delays of 5, 10, 20 and then 25 s.
func newDelayFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 1 })
	f.settings.DeliveryLimit = 6
	f.settings.Backoff = share.Backoff{First: 5 * time.Second, Max: 25 * time.Second}
	return f
}

// wantDelay requires that a session gets an attempt of offset 0 after exactly a delay.
func (f *fixture) wantDelay(id sessionID, delay time.Duration, attempt int) {
	f.t.Helper()
	r := f.fetch(id, upTo(1))
	f.advance(delay - time.Millisecond)
	f.want(r, nothing)
	if p := f.progress(); p.Delayed != 1 || p.Locked != 0 || p.Lag != 1 || r.heldBack {
		f.t.Fatalf("progress = %+v and held back = %v, want only one delayed record", p, r.heldBack)
	}

	f.advance(time.Millisecond)
	f.want(r, fmt.Sprintf("offset 0 (attempt %d)", attempt))
}

func TestDelayDoublesAfterEveryWayOfFailing(t *testing.T) {
	for name, fail := range map[string]func(f *fixture, s sessionID){
		"release":    func(f *fixture, s sessionID) { f.wantAck(nil, s, ack(share.Release, offset(0))) },
		"expiry":     func(f *fixture, _ sessionID) { f.advance(f.settings.LockDuration) },
		"disconnect": (*fixture).end,
	} {
		t.Run(name, func(t *testing.T) {
			f := newDelayFixture(t)
			f.fetch(sessionID(0), upTo(1))
			for i, seconds := range []time.Duration{5, 10, 20, 25, 25} {
				fail(f, sessionID(i))
				f.wantDelay(sessionID(i+1), seconds*time.Second, i+2)
			}

			fail(f, sessionID(5))
			f.wantExhausted(1)
			if returned := f.counts[share.Released] + f.counts[share.Expired]; returned != 5 {
				t.Errorf("%d returns are counted, want 5", returned)
			}
		})
	}
}

func TestDelayedRecordsTakeNoLocks(t *testing.T) {
	f := newDelayFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 14 })
	f.settings.MaxLocks = 10
	f.settings.DeliveryLimit = 2 // so last attempts are delayed

	f.fetch(sessionID(1), upTo(4))
	f.wantAck(nil, sessionID(1), ack(share.Release, offsets(0, 3)))
	f.want(f.fetch(sessionID(1), upTo(20)), "offsets 4-13 (attempt 1)")
	f.wantAck(share.ErrNotLocked, sessionID(1), ack(share.Accept, offset(0)))
	f.wantAck(nil, sessionID(1), ack(share.Release, offsets(4, 13)))

	waiting := f.fetch(sessionID(1), upTo(20))
	f.want(waiting, nothing)
	f.advance(5 * time.Second)
	f.want(waiting, "offset 0 (attempt 2)")
}

func TestNewLeaderContinuesADelay(t *testing.T) {
	for name, c := range map[string]struct {
		stores     bool
		skew, left time.Duration
	}{
		"stored":                  {stores: true, left: 3 * time.Second},
		"the clock is behind":     {stores: true, skew: -time.Hour, left: 10 * time.Second},
		"the clock is ahead":      {stores: true, skew: time.Second, left: 2 * time.Second},
		"below cluster version 6": {left: 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			f := newDelayFixture(t)
			f.skew = 24 * time.Hour
			f.settings.StoresDelays = c.stores
			f.fetch(sessionID(1), upTo(1))
			f.end(sessionID(1))
			f.wantDelay(sessionID(2), 5*time.Second, 2)
			f.end(sessionID(2))

			f.advance(7 * time.Second)
			f.skew += c.skew
			f.failOver()
			f.wantDelay(sessionID(3), c.left, 3)
		})
	}
}

func TestDelayOfALostLockBeginsAtTheFirstFailover(t *testing.T) {
	f := newDelayFixture(t)
	f.fetch(sessionID(1), upTo(1))
	f.advance(20 * time.Second)

	f.failOver()
	f.want(f.fetch(sessionID(2), upTo(1)), nothing)
	f.advance(4 * time.Second)
	f.failOver()
	f.wantDelay(sessionID(3), time.Second, 2)
}

func TestJitterSpreadsRecordsThatFailTogetherAlikeOnEveryLeader(t *testing.T) {
	returned := func(failOver bool) (counts []int64) {
		f := newDelayFixture(t)
		f.observe(func(l *Log) { l.HighWatermark = 1000 })
		f.settings.MaxLocks = 1000
		f.settings.Backoff = share.Backoff{First: 10 * time.Second, Jitter: 0.2}
		f.fetch(sessionID(1), upTo(1000))
		f.end(sessionID(1))

		f.advance(10*time.Second - time.Millisecond)
		for range 6 {
			if failOver {
				f.failOver()
			}
			f.step(f.leader.Maintain)
			counts = append(counts, 1000-f.progress().Delayed)
			f.advance(500 * time.Millisecond)
		}
		return counts
	}

	for _, failOver := range []bool{false, true} {
		counts := returned(failOver)
		for i, n := range counts {
			if want := min(int64(i)*250, 1000); n < want-50 || n > want+50 || counts[0] != 0 || counts[5] != 1000 {
				t.Fatalf("with failovers = %v, %v records have returned, want 250 more every 500 ms", failOver, counts)
			}
		}
	}
}

// failAll delivers and releases all new records, as during an outage.
func (f *fixture) failAll(id sessionID) {
	for {
		r := f.fetch(id, upTo(500))
		if len(r.acquired) == 0 {
			f.end(id)
			return
		}
		f.ackAll(share.Release, r)
	}
}

func (f *fixture) ackAll(kind share.AckType, r *fetch) {
	f.t.Helper()
	var acks []share.Ack
	for _, a := range r.acquired {
		acks = append(acks, ack(kind, a.Range))
	}
	f.wantAck(nil, sessionID(r.ID), acks...)
}

func newOutageFixture(t testing.TB, ordered bool) *fixture {
	f := newFixture(t)
	f.settings.MaxLocks = 2000
	f.settings.DeliveryLimit = 10
	f.settings.Backoff = share.Backoff{First: time.Minute, Jitter: 0.2}
	f.settings.Ordered = ordered
	f.keyAt = func(at batch.Offset) share.KeyHash { return share.KeyHash(at + 1) }
	return f
}

func TestHealthyRecordsPassAnOutageUpToTheLimit(t *testing.T) {
	for _, ordered := range []bool{false, true} {
		f := newOutageFixture(t, ordered)
		f.observe(func(l *Log) { l.HighWatermark = 100_000 })
		f.failAll(sessionID(1))

		f.observe(func(l *Log) { l.HighWatermark = 100_100 })
		healthy := f.fetch(sessionID(2), upTo(500))
		f.want(healthy, "offsets 100000-100099 (attempt 1)")
		f.ackAll(share.Accept, healthy)
		if p := f.progress(); p.Delayed != 100_000 || p.Stop != share.Flowing {
			t.Fatalf("ordered = %v: progress = %+v, want 100,000 delayed records and no stop", ordered, p)
		}

		f.observe(func(l *Log) { l.HighWatermark = 200_000 })
		f.failAll(sessionID(3))
		if p := f.progress(); p.Delayed != share.UnfinishedMax || p.Stop != share.UnfinishedLimit {
			t.Fatalf("ordered = %v: progress = %+v, want a stop at the limit", ordered, p)
		}

		// When all records return, new ones still get every other turn.
		f.advance(2 * time.Minute)
		var attempts [3]int64
		for range 10 {
			r := f.fetch(sessionID(4), upTo(100))
			f.ackAll(share.Accept, r)
			for _, a := range r.acquired {
				attempts[a.Count] += a.Len()
			}
		}
		if attempts[1] < 400 || attempts[2] < 500 {
			t.Errorf("ordered = %v: %d first and %d second attempts, want about 500 of each", ordered, attempts[1], attempts[2])
		}
	}
}

func TestPartitionsOfANodeShareALimitAndKeepTheirLocks(t *testing.T) {
	budget := NewBudget(0, 3000*unfinishedBytes)
	var partitions [3]*fixture
	for i, want := range []int64{2000 + 3000, 2000, 2000 + 3000} {
		if i == 2 {
			partitions[0].leader.Close()
		}

		f := newOutageFixture(t, false)
		f.budget = budget
		f.log.HighWatermark = 10_000
		f.failOver()
		partitions[i] = f

		f.failAll(sessionID(1))
		if p := f.progress(); p.Delayed != want || p.Stop != share.UnfinishedLimit {
			t.Errorf("partition %d: progress = %+v, want a stop after %d delayed records", i, p, want)
		}
	}
}

// BenchmarkOutageMemory reports the memory of a group at the limit, in the leader's queue and in one
// state. No two records have the same state, as if each had failed at another time.
func BenchmarkOutageMemory(b *testing.B) {
	heap := func() float64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc) / (1 << 20)
	}

	for _, ordered := range []bool{false, true} {
		b.Run(fmt.Sprint("ordered=", ordered), func(b *testing.B) {
			for b.Loop() {
				before := heap()
				f := newOutageFixture(b, ordered)
				f.observe(func(l *Log) { l.HighWatermark = 1 << 40 })
				for f.leader.queues == nil || f.progress().Stop == share.Flowing {
					var acks []share.Ack
					for _, a := range f.fetch(sessionID(1), upTo(500)).acquired {
						for at := a.First; at < a.Next; at++ {
							acks = append(acks, ack([]share.AckType{share.Release, share.Accept}[at%2], offset(at)))
						}
					}
					f.wantAck(nil, sessionID(1), acks...)
				}

				both := heap() - before
				f.leader, f.inFlight, f.tasks, f.timers = nil, nil, nil, nil
				state := heap() - before
				b.ReportMetric(state, "MiB/state")
				b.ReportMetric(both-state, "MiB/queue")
				runtime.KeepAlive(f)
			}
		})
	}
}

func TestChangedBackoffAppliesToDelayedRecords(t *testing.T) {
	f := newDelayFixture(t)
	f.settings.Backoff.First = 24 * time.Hour
	f.fetch(sessionID(1), upTo(1))
	f.end(sessionID(1))

	f.settings.Backoff.First = time.Second
	f.wantDelay(sessionID(2), time.Second, 2)
	f.end(sessionID(2))

	f.settings.Backoff.First = 0
	f.want(f.fetch(sessionID(3), upTo(1)), "offset 0 (attempt 3)")
}

func TestUnsentDeliveryIsNotDelayed(t *testing.T) {
	f := newDelayFixture(t)
	f.slowDisk = true
	f.fetch(sessionID(1), upTo(1)).gone = true
	f.slowDisk = false
	f.run()
	f.want(f.fetch(sessionID(2), upTo(1)), "offset 0 (attempt 1)")
}
