package sharequeue

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// newOrderedFixture has a record for each letter, which is its key. A hyphen is a null key.
func newOrderedFixture(t testing.TB, keys string) *fixture {
	f := newFixture(t)
	f.settings.Ordered = true
	f.keyAt = func(at batch.Offset) share.KeyHash { return share.KeyHash(keys[at] - '-') }
	f.observe(func(l *Log) { l.HighWatermark = batch.Offset(len(keys)) })
	return f
}

// next requires the result of a fetch by session 1, and then acknowledges its records.
func (f *fixture) next(want string, kind share.AckType) {
	f.t.Helper()
	r := f.fetchUntilDelivery(sessionID(1), upTo(10))
	f.want(r, want)
	if want != nothing {
		f.ackAll(kind, r)
	}
}

// fetchUntilDelivery repeats a fetch whose turn has found nothing, as the broker does. If the fetch then
// has to wait, it ends.
func (f *fixture) fetchUntilDelivery(id sessionID, records upTo) *fetch {
	for {
		r := f.fetch(id, records)
		if len(r.acquired) > 0 || len(r.turn) == 0 {
			r.gone = true
			return r
		}
	}
}

func (f *fixture) resolve(skip bool, heads ...share.Head) (results []share.Resolved) {
	f.t.Helper()
	resolution := share.Resolution{Group: testGroup, ID: f.position.ID, Heads: heads, Skip: skip}
	f.step(func(now time.Time) {
		f.leader.Resolve(now, resolution, func(r []share.Resolved, err error) {
			if results = r; err != nil {
				f.t.Fatal(err)
			}
		})
	})
	return results
}

func (f *fixture) wantResolved(want share.Resolved, skip bool, head share.Head) {
	f.t.Helper()
	if got := f.resolve(skip, head); !slices.Equal(got, []share.Resolved{want}) {
		f.t.Fatalf("resolving %+v gives %v, want %v", head, got, want)
	}
}

func (f *fixture) wantHolds(want ...share.Hold) {
	f.t.Helper()
	if got := f.leader.Holds(testGroup, 0, share.HoldsMax); !slices.Equal(got.Keys, want) || got.More {
		f.t.Fatalf("holds = %+v, want %+v", got, want)
	}
}

func TestFailingKeyHoldsUpOnlyItself(t *testing.T) {
	f := newOrderedFixture(t, "ABAB")
	f.settings.DeadLetterTopic = "dlq"
	first := f.fetch(sessionID(1), upTo(10))
	f.want(first, "offsets 0-1 (attempt 1)")

	waiting := f.fetch(sessionID(1), upTo(10))
	if !waiting.heldBack {
		t.Error("the member's locks block records, but its fetch is not told")
	}
	f.wantAck(nil, sessionID(1), ack(share.Reject, offset(0)), ack(share.Accept, offset(1)))
	f.want(waiting, "offset 3 (attempt 1)")
	f.ackAll(share.Accept, waiting)

	f.wantResolved(share.AwaitsDeadLetter, false, share.Head{})
	f.endWrite(1, nil)
	f.next(nothing, 0)
	f.wantHolds(share.Hold{Attempts: 1, Waiting: 1})
	if p := f.progress(); p.Lag != 2 || p.Held != 1 || p.Blocked != 1 || p.Start != 0 {
		t.Fatalf("progress = %+v, want one held key with one waiting record", p)
	}

	// A second failure needs a dead letter of its own, and the first one no longer reopens the head.
	f.wantResolved(share.Applied, false, share.Head{})
	f.next("offset 0 (attempt 1)", share.Reject)
	if failed := f.writes[0].Records[0]; !failed.Holds || failed.Retries != 1 {
		t.Fatalf("the second dead letter is for %+v", failed)
	}
	f.endWrite(1, nil)
	f.wantResolved(share.NotHeld, false, share.Head{})

	f.wantResolved(share.Applied, false, share.Head{Retries: 1})
	f.next("offset 0 (attempt 1)", share.Accept)
	f.next("offset 2 (attempt 1)", share.Accept)
	f.wantStart(4)
}

func TestWithoutDeadLettersOnlyRecordsWithoutAKeyAreDropped(t *testing.T) {
	f := newOrderedFixture(t, "A--A")
	f.next("offsets 0-2 (attempt 1)", share.Reject)
	f.wantHolds(share.Hold{Attempts: 1, Waiting: 1})

	f.wantResolved(share.Applied, true, share.Head{})
	f.wantResolved(share.NotHeld, true, share.Head{})
	f.next("offset 3 (attempt 1)", share.Accept)
	if f.counts[share.Dropped] != 2 {
		t.Errorf("%d records count as dropped, want 2", f.counts[share.Dropped])
	}
}

func TestResolutionThatAFailoverLosesIsNotConfirmed(t *testing.T) {
	f := newOrderedFixture(t, "AA")
	f.next("offset 0 (attempt 1)", share.Reject)

	f.slowDisk = true
	var errs []error
	for range 2 {
		f.step(func(now time.Time) {
			skip := share.Resolution{Group: testGroup, ID: f.position.ID, Heads: []share.Head{{}}, Skip: true}
			f.leader.Resolve(now, skip, func(_ []share.Resolved, err error) { errs = append(errs, err) })
		})
	}
	f.failOver()

	if len(errs) != 2 || !errors.Is(errs[0], share.ErrNotLeader) || !errors.Is(errs[1], share.ErrNotLeader) {
		t.Errorf("the two requests end with %v, want that neither knows its result", errs)
	}
	f.wantHolds(share.Hold{Attempts: 1, Waiting: 1})
}

func TestResolutionThatCannotBeWrittenLeavesTheHold(t *testing.T) {
	for want, fault := range map[error]func(*fixture, bool){
		share.ErrDiskFull:  func(f *fixture, on bool) { f.full = on },
		share.ErrNotLeader: func(f *fixture, on bool) { f.stale = on },
	} {
		f := newOrderedFixture(t, "AA")
		f.next("offset 0 (attempt 1)", share.Reject)

		fault(f, true)
		var got error
		f.step(func(now time.Time) {
			skip := share.Resolution{Group: testGroup, ID: f.position.ID, Heads: []share.Head{{}}, Skip: true}
			f.leader.Resolve(now, skip, func(_ []share.Resolved, err error) { got = err })
		})
		if !errors.Is(got, want) {
			t.Errorf("the skip ends with %v, want %v", got, want)
		}

		fault(f, false)
		f.next(nothing, 0)
		f.wantResolved(share.Applied, true, share.Head{})
		f.next("offset 1 (attempt 1)", share.Accept)
	}
}

func TestBacklogBehindAHeldKeyTakesNoMemoryAndArrivesInOrder(t *testing.T) {
	holdBacklog(t, batch.Offset(testsize.Pick(50_000, 1_000_000)), 20_000)
}

// BenchmarkTenMillionRecordsBehindAHeldKey takes minutes, because each record needs a round trip.
func BenchmarkTenMillionRecordsBehindAHeldKey(b *testing.B) {
	for b.Loop() {
		holdBacklog(b, 10_000_000, 10_000_001)
	}
}

// holdBacklog has records wait behind a held key through a failover, and then awaits the first arrivals.
func holdBacklog(t testing.TB, backlog, arrivals batch.Offset) {
	f := newOrderedFixture(t, "A")
	f.keyAt = func(at batch.Offset) share.KeyHash { return share.KeyHash(1 + at/(backlog+1)) }
	f.next("offset 0 (attempt 1)", share.Reject)
	f.observe(func(l *Log) { l.HighWatermark = backlog + 2 })

	other := f.fetchUntilDelivery(sessionID(1), upTo(10))
	if len(other.acquired) != 1 || other.acquired[0].Range != offset(backlog+1) {
		t.Fatalf("got %q, want the other key's record", other)
	}
	f.ackAll(share.Accept, other)
	if size, hints := len(f.committed.AppendTo(nil)), f.leader.queues[0].cursors.hints.used; size > 100 || hints > 0 {
		t.Fatalf("the state has %d bytes, and the leader %d hints", size, hints)
	}

	f.failOver()
	f.wantHolds(share.Hold{Attempts: 1, Waiting: int64(backlog)})
	f.wantResolved(share.Applied, false, share.Head{})
	f.scanned = 0
	for at := range arrivals {
		r := f.fetchUntilDelivery(sessionID(1), upTo(10))
		if len(r.acquired) != 1 || r.acquired[0].Range != offset(at) {
			t.Fatalf("got %q, want offset %d", r, at)
		}
		f.ackAll(share.Accept, r)
	}
	if lag := f.progress().Lag; f.scanned > int(arrivals)+scanMax || lag != int64(backlog+1-arrivals) {
		t.Errorf("%d records were scanned again, and the lag is %d", f.scanned, lag)
	}
}

func TestKeysThatContinueOneByOneShareTheirRescans(t *testing.T) {
	const keys, between = 50, 20_000
	f := newOrderedFixture(t, "")
	f.keyAt = func(at batch.Offset) share.KeyHash { return share.KeyHash(1 + at%(keys+between)) }
	f.observe(func(l *Log) { l.HighWatermark = keys })
	f.ackAll(share.Reject, f.fetch(sessionID(1), upTo(keys)))

	drain := func() {
		for r := f.fetchUntilDelivery(1, 50); len(r.acquired) > 0; r = f.fetchUntilDelivery(1, 50) {
			f.ackAll(share.Accept, r)
		}
	}
	f.observe(func(l *Log) { l.HighWatermark = 2*keys + between })
	drain()

	f.failOver()
	f.scanned = 0
	for at := range batch.Offset(keys) {
		f.wantResolved(share.Applied, false, share.Head{Offset: at})
		drain()
	}
	if f.wantStart(2*keys + between); f.scanned > 2*between {
		t.Errorf("%d records were scanned again in a log of %d", f.scanned, f.log.HighWatermark)
	}
}

func TestScanThatDeliversNothingWaitsForItsFrame(t *testing.T) {
	f := newOrderedFixture(t, "AAAB")
	f.ackAll(share.Reject, f.fetch(sessionID(1), upTo(1)))

	f.slowDisk = true
	r := newFetch(sessionID(1), upTo(1))
	r.err = errNoResponse
	a := f.describe(r, Offer{Turn: share.Ranges{offsets(1, 2)}, Secret: f.committed.Groups()[0].Secret})
	f.step(func(now time.Time) { f.leader.Acquire(now, a) })
	if !errors.Is(r.err, errNoResponse) {
		t.Fatalf("the scan has ended with %v before its commit", r.err)
	}

	f.slowDisk = false
	f.run()
	f.want(r, nothing)
}

func TestLateRescanDoesNotSkipARecord(t *testing.T) {
	f := newOrderedFixture(t, "AAAA")
	f.budget.hints.Store(0)
	f.next("offset 0 (attempt 1)", share.Accept)

	late := f.describe(newFetch(2, 1), Offer{Turn: share.Ranges{offsets(2, 3)}, Secret: f.committed.Groups()[0].Secret})
	f.want(f.read(sessionID(2), late), nothing)
	f.next("offset 1 (attempt 1)", share.Accept)
}

func TestDeletedRecordsAreCountedAndOnlyAHeldKeyStays(t *testing.T) {
	for name, remove := range map[string]func(*fixture){
		"retention": func(f *fixture) { f.observe(func(l *Log) { l.Start = 6 }) },
		"compaction": func(f *fixture) {
			f.observe(func(l *Log) { l.Compacted = 6 })
			for at := range batch.Offset(6) {
				f.removed[at] = true
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newOrderedFixture(t, "ABABCDAB")
			f.observe(func(l *Log) { l.HighWatermark = 4 })
			f.fetch(sessionID(1), upTo(10))
			f.wantAck(nil, sessionID(1), ack(share.Reject, offset(0)), ack(share.Release, offset(1)))

			f.observe(func(l *Log) { l.HighWatermark = 8 })
			remove(f)
			f.next("offset 7 (attempt 1)", share.Accept)
			f.next(nothing, 0)

			// A retry cannot deliver the deleted head, and must not let its key go on as if it had.
			f.wantResolved(share.Applied, false, share.Head{})
			f.next(nothing, 0)
			f.wantResolved(share.Applied, true, share.Head{Retries: 1})
			f.next("offset 6 (attempt 1)", share.Accept)
			if f.wantStart(8); f.counts[share.Deleted] != 6 {
				t.Errorf("%d records count as deleted, want 6", f.counts[share.Deleted])
			}
		})
	}
}

func TestExportKeepsADeletedHeadThatOthersWaitFor(t *testing.T) {
	f := newOrderedFixture(t, "ABA")
	f.fetch(sessionID(1), upTo(10))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offset(1)))
	f.observe(func(l *Log) { l.Start = 1 })
	exported := f.leader.Export(f.now, testGroup).Position

	standby := newOrderedFixture(t, "ABA")
	standby.observe(func(l *Log) { l.Start = 1 })
	standby.position = share.Position{ID: share.StateID{2}, Start: exported.Start, Deliveries: exported.Deliveries}
	standby.next("offset 2 (attempt 1)", share.Accept)
	standby.wantStart(3)
}

func TestOrderChangesOnceTheStartedRecordsAreFinished(t *testing.T) {
	f := newOrderedFixture(t, "AAAAAA")
	f.settings.Ordered = false
	together := f.fetch(sessionID(2), upTo(2))

	f.settings.Ordered = true
	f.next(nothing, 0)
	if stop := f.progress().Stop; stop != share.OrderChanging {
		t.Fatalf("the queue has stopped for %q", stop)
	}
	f.ackAll(share.Accept, together)

	f.observe(func(l *Log) { l.HighWatermark = 4 })
	f.next("offset 2 (attempt 1)", share.Accept)
	f.settings.Ordered = false
	f.observe(func(l *Log) { l.HighWatermark = 6 })
	f.next("offset 3 (attempt 1)", share.Accept)
	f.next("offsets 4-5 (attempt 1)", share.Accept)
	f.wantStart(6)
}

func TestUndecodableBatchStopsScansUntilItIsRead(t *testing.T) {
	f := newOrderedFixture(t, "AB")
	f.want(f.fetch(sessionID(1), upTo(1)), "offset 0 (attempt 1)")
	f.read(sessionID(2), Acquisition{Secret: f.committed.Groups()[0].Secret, Undecodable: offset(1), MaxRecords: 1})

	waiting := f.fetch(sessionID(2), upTo(1))
	f.want(waiting, nothing)
	if stop := f.progress().Stop; stop != share.Undecodable {
		t.Fatalf("the queue has stopped for %q", stop)
	}

	f.advance(decodePause)
	f.want(waiting, "offset 1 (attempt 1)")
	if stop := f.progress().Stop; stop != share.Flowing {
		t.Errorf("the queue is still stopped for %q", stop)
	}
}

// orderModel runs random steps, and checks that each key's records are delivered in order.
type orderModel struct {
	*fixture
	rng *rand.Rand
	// rest has the unfinished offsets of each key.
	rest map[share.KeyHash][]batch.Offset
	held map[sessionID]*fetch
}

func TestRandomFailuresKeepTheOrderAndFinishEverything(t *testing.T) {
	for seed := range uint64(testsize.Pick(100, 300)) {
		rng := rand.New(rand.NewPCG(seed, 2))
		keys := make([]byte, 200)
		distinct := 1 + rng.IntN(12)
		for i := range keys {
			keys[i] = 'A' + byte(rng.IntN(distinct))
		}

		m := orderModel{fixture: newOrderedFixture(t, string(keys)), rng: rng, rest: map[share.KeyHash][]batch.Offset{}, held: map[sessionID]*fetch{}}
		budget := rng.Int64N(20)
		m.budget.hints.Store(budget)
		m.settings.MaxLocks = 2 + rng.Int64N(10)
		m.settings.Backoff = share.Backoff{First: time.Duration(rng.IntN(2)) * time.Second, Jitter: 0.2}
		for at := range m.log.HighWatermark {
			m.rest[m.keyAt(at)] = append(m.rest[m.keyAt(at)], at)
		}

		for steps := 0; len(m.rest) > 0; steps++ {
			if m.act(); t.Failed() || steps > 20_000 {
				t.Fatalf("seed %d: after %d steps, these records are unfinished: %v", seed, steps, m.rest)
			}
		}

		m.wantStart(m.log.HighWatermark)
		if m.leader.Close(); m.counts[share.Deleted] > 0 || m.budget.hints.Load() != budget {
			t.Fatalf("seed %d: %d records count as deleted, and %d of %d hints are free", seed, m.counts[share.Deleted], m.budget.hints.Load(), budget)
		}
	}
}

func (m *orderModel) act() {
	id := sessionID(m.rng.IntN(3))
	switch n := m.rng.IntN(100); {
	case n < 2:
		m.replaceLeader(n == 0)
	case n < 10:
		m.advance(300 * time.Millisecond)
	case n < 20:
		for _, hold := range m.leader.Holds(testGroup, 0, 1).Keys {
			if m.wantResolved(share.Applied, n < 15, hold.Head); n < 15 {
				m.finish(hold.Offset)
			}
		}
	case m.held[id] == nil:
		r := m.fetch(id, upTo(1+m.rng.IntN(8)))
		if r.gone = true; len(r.acquired) > 0 {
			m.held[id] = r
			m.eachRecord(r, m.wantHead)
		}
	default:
		m.acknowledge(id)
	}

	var lag int64
	for _, offsets := range m.rest {
		lag += int64(len(offsets))
	}
	if all := m.leader.Progress(); len(all) > 0 && all[0].Lag != lag {
		m.t.Errorf("the lag is %d, want %d", all[0].Lag, lag)
	}
}

// replaceLeader fails over to a replica that has read the state from a snapshot, or to another cluster.
func (m *orderModel) replaceLeader(promote bool) {
	clear(m.held)
	state, err := sharestate.Parse(m.committed.AppendTo(nil))
	if err != nil {
		m.t.Fatal(err)
	}

	if exported := m.leader.Export(m.now, testGroup); promote && exported.Exists() {
		m.position = exported.Position
		m.position.ID[1]++
		state = sharestate.State{}
	}
	m.committed = state
	m.failOver()
}

func (m *orderModel) acknowledge(id sessionID) {
	kind := []share.AckType{share.Accept, share.Accept, share.Accept, share.Release, share.Reject}[m.rng.IntN(5)]
	if m.ackAll(kind, m.held[id]); kind == share.Accept {
		m.eachRecord(m.held[id], m.finish)
	}
	delete(m.held, id)
}

func (*orderModel) eachRecord(r *fetch, visit func(batch.Offset)) {
	for _, a := range r.acquired {
		for at := a.First; at < a.Next; at++ {
			visit(at)
		}
	}
}

func (m *orderModel) wantHead(at batch.Offset) {
	if rest := m.rest[m.keyAt(at)]; len(rest) == 0 || rest[0] != at {
		m.t.Errorf("offset %d is delivered, but its key has the unfinished records %v", at, rest)
	}
}

func (m *orderModel) finish(at batch.Offset) {
	key := m.keyAt(at)
	if m.rest[key] = m.rest[key][1:]; len(m.rest[key]) == 0 {
		delete(m.rest, key)
	}
}
