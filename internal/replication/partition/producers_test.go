package partition

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// next returns a one-record batch of a producer in epoch 0.
func next(id batch.ProducerID, first batch.Sequence) []byte {
	return batchOf(id, 0, first, 1, fmt.Appendf(nil, "%d/%d", id, first))
}

// accepted produces b and checks that it was appended, not deduplicated.
func (s *stack) accepted(b []byte) batch.Offset {
	s.t.Helper()
	a := s.produce(b)
	if a.Err != nil || a.Decision.Outcome == dedupe.Duplicate {
		s.t.Fatalf("unexpected response %+v", a)
	}
	return a.Base
}

// remembered reports whether the partition would deduplicate b. It stores nothing.
func (s *stack) remembered(b []byte) bool {
	s.t.Helper()
	h, _ := batch.ParseHeader(b)
	known := false
	s.do(func(time.Time) { known = s.partition.sm.pending.Decide(h.Identity()).Outcome == dedupe.Duplicate })
	return known
}

// An idle producer expires after the expiration time and never earlier, and can then continue its
// sequence. A producer that the partition never knew must start at 0.
func TestIdleProducerExpires(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(c *Settings) { c.ProducerExpiration, c.ProducerEvictionMinAge = time.Hour, time.Hour })
	defer s.close()
	s.accepted(next(7, 0))
	s.accepted(next(9, 0))
	s.clock.Advance(time.Hour)
	s.accepted(next(9, 1)) // not idle
	s.maintain(raftgroup.TaskExpireProducers)
	if !s.remembered(next(7, 0)) {
		t.Fatal("producer expired before the clock interval's allowance had passed")
	}
	s.clock.Advance(s.settings.clockInterval())
	s.maintain(raftgroup.TaskExpireProducers)
	if s.remembered(next(7, 0)) || !s.remembered(next(9, 1)) || s.partition.Status().Producers != 1 || s.host.counted() != 1 {
		t.Fatalf("unexpected status %+v, counted %d", s.partition.Status(), s.host.counted())
	}
	before := len(s.kinds())
	s.maintain(raftgroup.TaskExpireProducers)
	if kinds := s.kinds(); len(kinds) != before || kinds[before-1] != seglog.KindExpire {
		t.Fatalf("unexpected entries %v", kinds)
	}
	if a := s.produce(next(8, 5)); !errors.Is(a.Err, ErrRejected) || a.Decision.Reason != dedupe.UnknownProducerNotFromZero {
		t.Fatalf("producer above the expiry watermark at a nonzero sequence = %+v, want a rejection", a)
	}
	if a := s.produce(next(7, 1)); a.Err != nil {
		t.Fatalf("expired producer resumes: %+v", a)
	}
	if a := s.produce(next(7, 1)); a.Err != nil || a.Base != 3 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry = %+v, want a duplicate at offset 3", a)
	}
	if a := s.produce(next(6, 5)); a.Err != nil {
		t.Fatalf("possibly expired producer = %+v, want success", a)
	}
}

// A producer with a batch in flight is not idle, whatever the table says. A producer is not expired
// twice.
func TestProducerWithBatchInFlightDoesNotExpire(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openStack(t, gate, 1)
	defer s.close()
	s.accepted(next(7, 0))
	s.accepted(next(8, 0))
	s.clock.Advance(48 * time.Hour)
	open := gate.Block()
	p := s.submit(next(7, 1))
	<-gate.Blocked
	s.partition.ScheduleMaintenance(raftgroup.TaskExpireProducers)
	s.do(func(time.Time) {})
	s.partition.ScheduleMaintenance(raftgroup.TaskExpireProducers)
	s.do(func(time.Time) {})
	q := s.submit(next(8, 1)) // after its own expire entry, as a possibly expired producer
	open()
	must(t, p.wait(t).Err)
	must(t, q.wait(t).Err)
	s.settle()
	if n := countKind(s.kinds(), seglog.KindExpire); n != 1 || !s.remembered(next(7, 0)) || s.remembered(next(8, 0)) || !s.remembered(next(8, 1)) {
		t.Fatalf("%d expire entries, producer 7 known: %v, producer 8 known: %v; want 1, true, false", n, s.remembered(next(7, 0)), s.remembered(next(8, 0)))
	}
}

func countKind(kinds []seglog.Kind, kind seglog.Kind) int {
	n := 0
	for _, k := range kinds {
		if k == kind {
			n++
		}
	}
	return n
}

// More producers than fit into one entry are removed entry by entry, with other work in between.
func TestMassExpiryUsesSeveralEntries(t *testing.T) {
	setSegmentBytes(t, 1<<20)
	table := dedupe.New(dedupe.Rules2, 0)
	table.SetClock(1000)
	const many = 2*dedupe.MaxExpiredPerEntry + 17
	for id := range batch.ProducerID(many) {
		table.Record(batch.Identity{ID: id}, batch.Offset(id), 0)
	}
	s := openFilesWith(t, memfs.New(), 1, snapshot.Snapshot{LogStart: many, NextOffset: many, Body: table.AppendTo(nil)}).opened()
	defer s.close()
	if n := s.host.counted(); n != many {
		t.Fatalf("node counts %d producers, want %d", n, many)
	}
	if idle := s.partition.Status().OldestIdle; idle != 0 {
		t.Fatalf("OldestIdle = %v, want 0 before time passes", idle)
	}
	s.clock.Advance(25 * time.Hour)
	if st := s.partition.Status(); st.OldestIdle != 25*time.Hour || st.Producers != many {
		t.Fatalf("unexpected status %+v", st)
	}
	s.partition.EvictIdle(time.Hour, dedupe.MaxExpiredPerEntry+10)
	s.settle()
	if n := s.host.counted(); n != many-dedupe.MaxExpiredPerEntry-10 {
		t.Fatalf("unexpected producer count %d after eviction", n)
	}
	s.maintain(raftgroup.TaskExpireProducers)
	if st := s.partition.Status(); st.Producers != 0 || st.OldestIdle != 0 || s.host.counted() != 0 {
		t.Fatalf("unexpected status %+v, counted %d", st, s.host.counted())
	}
	kinds := s.kinds()
	if countKind(kinds, seglog.KindEvict) != 2 || countKind(kinds, seglog.KindExpire) != 2 {
		t.Fatalf("unexpected entries %v", kinds)
	}
}

// At the limit, a new producer evicts the least recently used ones in the same proposal as its
// batch. If none can be evicted, the error names the limit and the wait, and nothing is stored or
// counted.
func TestProducerLimitEvictsLeastRecentlyUsed(t *testing.T) {
	fs := memfs.New()
	small := func(c *Settings) { c.ProducersMax, c.ProducerEvictionMinAge = 3, time.Minute }
	s := openWith(t, fs, 1, small)
	for id := range batch.ProducerID(3) {
		s.accepted(next(10+id, 0))
		s.clock.Advance(20 * time.Second)
	}
	s.accepted(next(10, 1))                       // used again: 11 is the oldest now, idle for 40 s
	for _, wait := range []string{"15s", "20s"} { // 10 was the oldest at the last scan
		a := s.produce(next(13, 0))
		if !errors.Is(a.Err, ErrTooManyProducers) || a.Base != -1 || !strings.Contains(a.Err.Error(), "producer.id.max.per.partition (3)") ||
			!strings.Contains(a.Err.Error(), "in "+wait+" at the earliest") {
			t.Fatalf("a fourth producer: %+v", a)
		}
		s.clock.Advance(15 * time.Second)
	}
	if n := s.host.counted(); n != 3 || countKind(s.kinds(), seglog.KindEvict) != 0 {
		t.Fatalf("%d counted, entries %v", n, s.kinds())
	}
	s.clock.Advance(5*time.Second - time.Millisecond)
	if a := s.produce(next(13, 0)); !errors.Is(a.Err, ErrTooManyProducers) {
		t.Fatalf("before the eviction age = %+v, want ErrTooManyProducers", a)
	}
	s.clock.Advance(time.Millisecond)
	s.accepted(next(13, 0))
	kinds := s.kinds()
	if n := len(kinds); kinds[n-3] != seglog.KindEvict || kinds[n-2] != seglog.KindClock || kinds[n-1] != seglog.KindBatch {
		t.Fatalf("unexpected entries %v", kinds)
	}
	if s.remembered(next(11, 0)) || !s.remembered(next(12, 0)) || !s.remembered(next(10, 1)) {
		t.Fatal("evicted producer is not the least recently used")
	}
	s.clock.Advance(20 * time.Second)
	s.accepted(next(11, 1)) // possibly expired; it evicts another in turn
	if n := s.host.counted(); n != 3 || s.remembered(next(12, 0)) {
		t.Fatalf("count = %d, producer 12 known: %v; want 3, false", n, s.remembered(next(12, 0)))
	}
	s.close()
	if n := s.host.counted(); n != 0 {
		t.Fatalf("count after Close = %d, want 0", n)
	}
	s = openWith(t, fs, 1, small)
	defer s.close()
	if n := s.host.counted(); n != 3 {
		t.Fatalf("count after restart = %d, want 3", n)
	}
}

// After the limit is lowered far below the producer count, one entry's worth is evicted at a time
// until there is room.
func TestLoweredProducerLimitEvictsExcess(t *testing.T) {
	fs := memfs.New()
	s := openWith(t, fs, 1, func(*Settings) {})
	for id := range batch.ProducerID(50) {
		s.accepted(next(id, 0))
	}
	s.close()
	s = openWith(t, fs, 1, func(c *Settings) { c.ProducersMax = 4 })
	defer s.close()
	if a := s.produce(next(100, 0)); !errors.Is(a.Err, ErrTooManyProducers) || s.host.counted() != 50 {
		t.Fatalf("%+v, %d counted", a, s.host.counted())
	}
	s.clock.Advance(time.Hour)
	s.accepted(next(100, 0))
	if st := s.partition.Status(); st.Producers != 4 || s.host.counted() != 4 {
		t.Fatalf("unexpected status %+v, counted %d", st, s.host.counted())
	}
}

// At the node's limit a new producer is rejected and a known one is served. Evictions free the
// count immediately.
func TestNodeProducerLimitRejectsOnlyNewProducers(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(c *Settings) { c.ProducersMax = 2 })
	defer s.close()
	s.host.cap = 3
	s.host.CountProducers(1) // another partition's
	s.accepted(next(1, 0))
	s.accepted(next(2, 0))
	s.clock.Advance(time.Hour)
	s.accepted(next(3, 0)) // the partition is full too, and evicts one
	s.host.CountProducers(1)
	s.partition.EvictIdle(0, 1)
	s.settle()
	if n := s.host.counted(); n != 3 {
		t.Fatalf("unexpected producer count %d", n)
	}
	a := s.produce(next(4, 0))
	if !errors.Is(a.Err, ErrTooManyProducers) || !strings.Contains(a.Err.Error(), "producer.id.max.per.node") || s.host.counted() != 3 {
		t.Fatalf("past the node's limit: response = %+v, count = %d; want ErrTooManyProducers and 3", a, s.host.counted())
	}
	s.accepted(next(3, 1))
	s.accepted(batchOf(-1, -1, -1, 1, nil))
	s.host.CountProducers(-1)
	s.accepted(next(4, 0))
}

// A proposal that Raft drops neither counts its producer nor evicts any.
func TestDroppedProposalKeepsProducerCount(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(c *Settings) { c.ProducersMax = 2 })
	s.accepted(next(1, 0))
	s.accepted(next(2, 0))
	s.clock.Advance(time.Hour)
	sm := s.partition.sm
	s.do(func(time.Time) { sm.propose = dropProposal })
	if a := s.produce(next(3, 0)); !errors.Is(a.Err, raftgroup.ErrNotLeader) || s.host.counted() != 2 {
		t.Fatalf("%+v, counted %d", a, s.host.counted())
	}
	if _, err := s.partition.DeleteRecords(t.Context(), 1); !errors.Is(err, raftgroup.ErrNotLeader) {
		t.Fatalf("DeleteRecords: %v", err)
	}
	s.partition.ScheduleMaintenance(raftgroup.TaskExpireProducers)
	s.do(func(time.Time) { sm.propose = sm.raft.Propose })
	if !s.remembered(next(1, 0)) || !s.remembered(next(2, 0)) || s.partition.sm.proposedLogStart != 0 {
		t.Fatal("a dropped entry took effect")
	}
	s.accepted(next(3, 0))
	if n := s.host.counted(); n != 2 || s.remembered(next(1, 0)) {
		t.Fatalf("unexpected producer count %d", n)
	}
	s.close()
	if n := s.host.counted(); n != 0 {
		t.Fatalf("count after Close = %d, want 0", n)
	}
}

// An offline partition still holds its table, so its producers count until Close.
func TestOfflineProducersCountUntilClose(t *testing.T) {
	gate := replicatest.NewGateFS()
	s := openFiles(t, gate, 1)
	s.start(func(error) {})
	must(t, s.partition.WaitOpen(t.Context()))
	s.accepted(next(1, 0))
	broken := errors.New("input/output error")
	gate.SyncErr.Store(&broken)
	s.produce(next(2, 0))
	if st := s.partition.Status(); !errors.Is(st.Offline, broken) || st.Ready {
		t.Fatalf("unexpected status %+v", st)
	}
	if _, err := s.partition.Read(nil, 0, 100, true); !errors.Is(err, raftgroup.ErrOffline) {
		t.Fatalf("read: %v", err)
	}
	if _, err := s.partition.DeleteRecords(t.Context(), 0); !errors.Is(err, raftgroup.ErrOffline) {
		t.Fatalf("DeleteRecords: %v", err)
	}
	if a := s.produce(next(1, 1)); !errors.Is(a.Err, raftgroup.ErrOffline) || !errors.Is(a.Err, broken) {
		t.Fatalf("unexpected response %+v", a)
	}
	_ = s.partition.Close()
	if n := s.host.counted(); n != 0 {
		t.Fatalf("count after Close = %d, want 0", n)
	}
	s.flushers.Close()
}

// Under any settings, config changes, timing and restarts, no producer is removed before its
// configured idle time has passed since its last acknowledged batch.
func TestProducersNeverExpireEarly(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 3))

	// A run may draw settings that remove few producers, so further runs make up for it.
	const wantExpired, runsMax = 20, 100
	expired := 0
	for run := 0; run < testsize.Pick(6, 20) || expired < wantExpired && run < runsMax; run++ {
		fs := memfs.New()
		var settings Settings
		clock := replicatest.NewClock()
		draw := func() Settings {
			settings := *testSettings()
			settings.ProducerExpiration = time.Duration(rng.Int64N(1000)+1) * time.Millisecond << rng.IntN(16)
			settings.ProducerEvictionMinAge = time.Duration(rng.Int64N(1000)+1) * time.Millisecond << rng.IntN(16)
			settings.ProducersMax = rng.IntN(6) + 1
			return settings
		}
		restart := func() *stack {
			settings = draw()
			s := openFiles(t, fs, 1)
			given := settings
			s.settings, s.clock = &given, clock
			return s.opened()
		}
		s := restart()
		type use struct {
			at   time.Time
			next batch.Sequence
		}
		used := map[batch.ProducerID]use{}
		for range 150 {
			idle := min(settings.ProducerExpiration, settings.ProducerEvictionMinAge)
			switch rng.IntN(12) {
			case 0:
				s.close()
				s = restart()
			case 1:
				s.maintain(raftgroup.TaskExpireProducers)
				if rng.IntN(3) == 0 { // change the settings
					settings = draw()
					given := settings
					s.partition.ApplyConfig(func() *Settings { return &given })
				}
			case 2:
				s.partition.EvictIdle(time.Duration(rng.Int64N(int64(idle))), rng.IntN(4)+1)
				s.settle()
			case 3, 4, 5:
				s.clock.Advance(time.Duration(rng.Int64N(int64(idle))))
			default:
				id := batch.ProducerID(rng.IntN(10))
				u := used[id]
				if a := s.produce(next(id, u.next)); a.Err == nil {
					used[id] = use{at: s.clock.Now(), next: u.next + 1}
				} else if !errors.Is(a.Err, ErrTooManyProducers) {
					t.Fatalf("producer %d: %+v", id, a)
				}
			}
			for id, u := range used {
				if u.next == 0 || s.remembered(next(id, u.next-1)) {
					continue
				}
				if silent := s.clock.Now().Sub(u.at); silent < idle {
					t.Fatalf("producer %d was removed after only %v, settings %+v", id, silent, settings)
				}
				delete(used, id)
				expired++
			}
		}
		s.close()
	}
	if expired < wantExpired {
		t.Errorf("only %d producers were removed, want at least %d", expired, wantExpired)
	}
}

// Each kind of command is applied, and an invalid one fails without any effect.
func TestApplyAcceptsOnlyValidCommands(t *testing.T) {
	number := func(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }
	for _, c := range []struct {
		kind    seglog.Kind
		payload []byte
		wrong   error // nil for a valid command
	}{
		{seglog.KindRules, []byte{0, 1}, nil},
		{seglog.KindRules, []byte{0, 2}, nil},
		{seglog.KindRules, []byte{0, 3}, nil},
		{seglog.KindRules, []byte{0, 4}, nil},
		{seglog.KindRules, []byte{0, 5}, dedupe.ErrUnknownRules},
		{seglog.KindDigests, dedupe.AppendDigests(nil, []dedupe.BatchDigest{{Digest: lostDigest}}), nil},
		{seglog.KindDigests, nil, raftgroup.ErrNewerLog},
		{seglog.KindLeaderChange, make([]byte, 8), nil},
		{seglog.KindLeaderChange, []byte{1}, raftgroup.ErrNewerLog},
		{seglog.KindRules, []byte{1}, raftgroup.ErrNewerLog},
		{seglog.KindClock, number(5), nil},
		{seglog.KindClock, number(-1), raftgroup.ErrNewerLog},
		{seglog.KindClock, nil, raftgroup.ErrNewerLog},
		{seglog.KindExpire, dedupe.AppendExpired(nil, []dedupe.ExpiredProducer{{ID: 7, NextSequence: 1}}), nil},
		{seglog.KindEvict, dedupe.AppendExpired(nil, []dedupe.ExpiredProducer{{ID: 7, NextSequence: 1}}), nil},
		{seglog.KindEvict, []byte{0, 0, 0, 1}, raftgroup.ErrNewerLog},
		{seglog.KindLogStart, number(1), nil},
		{seglog.KindLogStart, number(math.MinInt64), raftgroup.ErrNewerLog},
		{seglog.KindLogStart, number(2), &MismatchError{}},
		{seglog.KindRaiseWatermarks, nil, nil},
		{seglog.KindRaiseWatermarks, []byte{0}, raftgroup.ErrNewerLog},
		{seglog.KindCommand, []byte{0}, raftgroup.ErrNewerLog},
		{99, nil, raftgroup.ErrNewerLog},
	} {
		table := dedupe.New(dedupe.Rules2, 0)
		table.Record(batch.Identity{ID: 7}, 0, 0)
		p := &stateMachine{raft: &raftgroup.Core{}, table: table, pending: dedupe.NewPendingState(table), highWatermark: 1, settings: testSettings()}
		before := table.AppendTo(nil)
		data := raftlog.EncodeCommand(c.kind, c.payload)
		for version := range 2 {
			data[3] = byte(2 - version) // an unknown version first
			err := p.Apply(time.Now(), entryOf(2, data))
			if _, mismatch := errors.AsType[*MismatchError](err); version == 0 && !errors.Is(err, raftgroup.ErrNewerLog) ||
				version == 1 && !errors.Is(err, c.wrong) && !mismatch || mismatch && c.kind != seglog.KindLogStart {
				t.Errorf("kind %d payload %x version %d: %v", c.kind, c.payload, 2-version, err)
			}
			if err != nil && (!slices.Equal(before, table.AppendTo(nil)) || p.logStart != 0) {
				t.Errorf("kind %d payload %x failed but changed the state", c.kind, c.payload)
			}
		}
	}
}

// A log start entry below the current log start offset has no effect.
func TestLogStartDoesNotGoBack(t *testing.T) {
	table := dedupe.New(dedupe.Rules2, 0)
	p := &stateMachine{raft: &raftgroup.Core{}, table: table, pending: dedupe.NewPendingState(table), highWatermark: 9, settings: testSettings()}
	for i, c := range []struct{ to, want int64 }{{5, 5}, {3, 5}, {0, 5}, {9, 9}} {
		payload := binary.BigEndian.AppendUint64(nil, uint64(c.to))
		must(t, p.Apply(time.Now(), entryOf(uint64(i+2), raftlog.EncodeCommand(seglog.KindLogStart, payload))))
		if p.logStart != batch.Offset(c.want) {
			t.Fatalf("log start %d after an entry of %d", p.logStart, c.to)
		}
	}
}

// An expire entry raises the expiry watermark of its producers' ID block. KindRaiseWatermarks
// raises all of them.
func TestExpiryEntriesRaiseWatermarks(t *testing.T) {
	table := dedupe.New(dedupe.Rules2, 0)
	table.Record(batch.Identity{ID: 7}, 0, 0)
	p := &stateMachine{raft: &raftgroup.Core{}, table: table, pending: dedupe.NewPendingState(table), highWatermark: 1, settings: testSettings()}
	stranger := batch.Identity{ID: 1 << 40, First: 9, Last: 9}
	removed := dedupe.AppendExpired(nil, []dedupe.ExpiredProducer{{ID: 7, NextSequence: 1}})
	must(t, p.Apply(time.Now(), entryOf(2, raftlog.EncodeCommand(seglog.KindExpire, removed))))
	if table.Producers() != 0 || p.pending.Decide(batch.Identity{ID: 6, First: 3, Last: 3}).Outcome != dedupe.Append ||
		p.pending.Decide(stranger).Outcome != dedupe.OutOfOrder {
		t.Fatal("wrong state after an expire entry")
	}
	must(t, p.Apply(time.Now(), entryOf(3, raftlog.EncodeCommand(seglog.KindRaiseWatermarks, nil))))
	if p.pending.Decide(stranger).Outcome != dedupe.Append {
		t.Fatal("wrong state after KindRaiseWatermarks")
	}
}

// A batch from before a restart may have a clock that is a minute old, whatever the current
// settings, so its producer expires a minute later. Newer batches use the current interval.
func TestIdleTimeAfterRestartAssumesMaxClockInterval(t *testing.T) {
	fs := memfs.New()
	s := openWith(t, fs, 1, func(*Settings) {})
	s.accepted(next(7, 0))
	s.clock.Advance(59 * time.Second)
	s.accepted(next(8, 0)) // its clock entry is 59 s old
	s.accepted(next(9, 0))
	s.clock.Advance(time.Second)
	s.accepted(next(7, 1)) // gets a new clock entry
	begun := s.clock
	s.close()
	s = openFiles(t, fs, 1)
	s.clock = begun
	s.settings.ProducerExpiration, s.settings.ProducerEvictionMinAge = 4*time.Second, 4*time.Second
	s.opened()
	defer s.close()
	s.clock.Advance(3 * time.Second)
	s.maintain(raftgroup.TaskExpireProducers)
	if !s.remembered(next(8, 0)) {
		t.Fatal("producer expired 4 s after its batch, without the allowance for the old clock interval")
	}
	s.clock.Advance(time.Second)
	s.accepted(next(9, 1))
	s.maintain(raftgroup.TaskExpireProducers)
	if s.remembered(next(8, 0)) || !s.remembered(next(7, 1)) || !s.remembered(next(9, 1)) {
		t.Fatal("wrong producers expired 64 s after the first clock entry")
	}
	s.clock.Advance(60*time.Second - time.Millisecond)
	s.maintain(raftgroup.TaskExpireProducers)
	if !s.remembered(next(7, 1)) || !s.remembered(next(9, 1)) {
		t.Fatal("producer expired less than a minute after the current expiration time")
	}
	s.clock.Advance(time.Millisecond)
	s.maintain(raftgroup.TaskExpireProducers)
	if n := s.partition.Status().Producers; n != 0 {
		t.Fatalf("%d producers, want 0", n)
	}
	s.accepted(next(9, 2))
	s.clock.Advance(5 * time.Second)
	s.maintain(raftgroup.TaskExpireProducers)
	if s.remembered(next(9, 2)) {
		t.Fatal("batch written after the restart did not expire by the current settings")
	}
}

// On a partition without further batches, a producer ages while its node is up, however often that
// restarts. Downtime does not count.
func TestIdleProducerExpiresAcrossRestarts(t *testing.T) {
	const checkInterval = 10 * time.Minute
	daily := func(c *Settings) { c.ProducerExpiration = oneDay }

	for _, uptime := range []time.Duration{20 * time.Minute, 3 * time.Hour, 23 * time.Hour} {
		s := openWith(t, memfs.New(), 1, daily)
		s.accepted(next(7, 0))

		var served time.Duration
		for s.remembered(next(7, 0)) && served < 2*oneDay {
			s.clock.Advance(checkInterval)
			s.maintain(raftgroup.TaskExpireProducers)
			if served += checkInterval; served%uptime == 0 {
				s.clock.Advance(30 * oneDay)
				s = s.reopen(daily)
			}
		}
		if served < oneDay || served > 30*time.Hour {
			t.Errorf("restarts after %v: the producer lasted for %v of uptime, want 24h to 30h", uptime, served)
		}

		before := len(s.kinds())
		s.clock.Advance(30 * oneDay)
		s.maintain(raftgroup.TaskExpireProducers)
		if added := s.kinds()[before:]; len(added) > 0 {
			t.Errorf("restarts after %v: a partition without producers wrote %v", uptime, added)
		}
		s.close()
	}
}

func TestIdlePartitionWritesEverFewerClockEntries(t *testing.T) {
	s := openWith(t, memfs.New(), 1, func(c *Settings) { c.ProducerExpiration = 365 * oneDay })
	defer s.close()
	s.accepted(next(7, 0))

	for range 31 * 24 {
		s.clock.Advance(time.Hour)
		s.maintain(raftgroup.TaskExpireProducers)
	}
	if clocks := len(s.clocks()); clocks > 30 {
		t.Errorf("%d clock entries in an idle month, want at most 30", clocks)
	}
}
