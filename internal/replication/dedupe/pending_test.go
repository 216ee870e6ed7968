package dedupe

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// leader is a PendingState, its Table, and the log that both are built from.
type leader struct {
	floor            uint32
	old              bool // starts with Rules1
	table            *Table
	pendingState     *PendingState
	applied, pending []modelEvent
}

func newLeader(floor uint32) *leader {
	table := New(Rules2, floor)
	return &leader{floor: floor, table: table, pendingState: NewPendingState(table)}
}

// propose appends a pending entry.
func (l *leader) propose(e modelEvent) {
	l.pending = append(l.pending, e)
	l.note(e)
}

func (l *leader) note(e modelEvent) {
	switch {
	case e.clock != nil:
		l.pendingState.SetClock(*e.clock)
	case e.expire != nil:
		l.pendingState.Expire(e.expire)
	case e.upgrade:
		l.pendingState.SetRules(Rules2)
	case e.leaderStart != nil:
		l.pendingState.SetLeaderStart(*e.leaderStart)
	case e.response != nil:
		l.pendingState.RecordDuplicates(e.identity, e.base, *e.response)
	default:
		l.pendingState.Record(e.identity, e.base, e.appendTime)
	}
}

// apply applies the oldest proposal.
func (l *leader) apply() {
	e := l.pending[0]
	l.pending = l.pending[1:]
	l.follow(e)
	switch {
	case e.isBatch():
		l.pendingState.Applied(e.identity)
	case e.expire != nil:
		l.pendingState.ExpireApplied(e.expire)
	}
}

// follow applies an entry proposed by another leader.
func (l *leader) follow(e modelEvent) {
	e.apply(l.table)
	l.applied = append(l.applied, e)
}

// withdraw drops all but the oldest kept proposals.
func (l *leader) withdraw(kept int) {
	l.pending, l.pendingState = l.pending[:kept], NewPendingState(l.table)
	for _, e := range l.pending {
		l.note(e)
	}
}

// log returns the applied and pending entries.
func (l *leader) log() []modelEvent { return slices.Concat(l.applied, l.pending) }

// whole returns the model state of the whole log.
func (l *leader) whole() modelState {
	m := model{floor: l.floor, old: l.old, events: l.log()}
	return m.state()
}

// next returns the log end offset.
func (l *leader) next() (next batch.Offset) {
	for _, e := range l.log() {
		if e.isBatch() && e.identity.ID >= 0 && e.response == nil {
			next = e.base + length(e.identity)
		}
	}
	return next
}

// pendingProducers returns the producers that pending proposals name.
func (l *leader) pendingProducers() map[batch.ProducerID]bool {
	named := map[batch.ProducerID]bool{}
	for _, e := range l.pending {
		for _, f := range e.expire {
			named[f.ID] = true
		}
		if e.isBatch() && e.identity.ID >= 0 {
			named[e.identity.ID] = true
		}
	}
	return named
}

// idle returns the expected result of Idle for state, which covers the whole log, and the oldest
// idle producer's clock.
func (l *leader) idle(state modelState, before int64, limit int) (list []ExpiredProducer, oldest int64) {
	type candidate struct {
		ExpiredProducer
		at int64
	}
	var all []candidate
	named := l.pendingProducers()
	for id, known := range state.known {
		newest := known[len(known)-1]
		if !named[id] {
			all = append(all, candidate{ExpiredProducer{id, newest.identity.Epoch, modelNext(known)}, newest.at})
		}
	}
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.ID, b.ID)) })
	oldest = math.MaxInt64
	if len(all) > 0 {
		oldest = all[0].at
	}
	for _, c := range all {
		if c.at <= before && len(list) < limit {
			list = append(list, c.ExpiredProducer)
		}
	}
	return list, oldest
}

// mismatch names the first way in which the PendingState differs from the whole log or the table
// differs from the applied entries. It returns "" if both agree.
func (l *leader) mismatch(state modelState) string {
	m := model{floor: l.floor, old: l.old, events: l.applied}
	tableState := m.state()
	oldest := l.pendingState.OldestClock()
	_, want := l.idle(state, math.MaxInt64, 0)
	switch {
	case l.pendingState.Clock() != state.clock:
		return "the clock"
	case l.pendingState.Producers() != len(state.known):
		return "the number of producers"
	case (oldest == math.MaxInt64) != (len(tableState.known) == 0), oldest != math.MaxInt64 && oldest > min(want, l.table.Clock()), oldest < -1:
		return "the oldest clock"
	case l.pendingState.overlay.n != len(l.pendingProducers()):
		return "the number of producers in the overlay"
	case !bytes.Equal(l.table.AppendTo(nil), tableState.bytes()):
		return "the table"
	case l.table.Checksum() != checksumOf(tableState.bytes()), l.pendingState.Checksum() != checksumOf(state.bytes()):
		return "the checksum"
	}
	return ""
}

// pendingProgram proposes, applies and withdraws entries at random. The PendingState must always
// agree with a table that has applied the whole log, including proposals.
func pendingProgram(t *rapid.T) {
	l := newLeader(rapid.SampledFrom([]uint32{0, math.MaxUint32}).Draw(t, "floor"))
	steps := []string{
		"propose", "propose", "propose", "propose", "clock", "expire", "expire", "apply", "apply", "apply", "withdraw",
		"step down", "follow", "other leader",
	}
	for range rapid.IntRange(1, 60).Draw(t, "steps") {
		state := l.whole()
		for range 3 {
			s := drawIdentity(t, state)
			if got, want := l.pendingState.Decide(s), state.decide(s); got != want {
				t.Fatalf("Decide(%+v) = %+v, want %+v", s, got, want)
			}
		}
		list := drawIdle(t, l, state)
		if what := l.mismatch(state); what != "" {
			t.Fatalf("%s is wrong after %+v, proposed %+v", what, l.applied, l.pending)
		}
		switch rapid.SampledFrom(steps).Draw(t, "step") {
		case "propose":
			if s := drawIdentity(t, state); l.pendingState.Decide(s).Outcome == Append {
				l.propose(modelEvent{identity: s, base: l.next()})
			}
		case "clock":
			ms := rapid.Int64Range(-5, 1000).Draw(t, "clock")
			l.propose(modelEvent{clock: &ms})
		case "expire":
			if len(list) > 0 {
				l.propose(modelEvent{expire: list})
			}
		case "apply":
			if len(l.pending) > 0 {
				l.apply()
			}
		case "withdraw":
			l.withdraw(rapid.IntRange(0, len(l.pending)).Draw(t, "kept"))
		case "step down": // the proposals are lost, and this replica is reelected
			l.withdraw(0)
		case "follow": // another leader commits the proposals; then this replica leads
			for _, e := range l.pending {
				l.follow(e)
			}
			l.withdraw(0)
		case "other leader": // other leaders' entries arrive only while nothing is pending
			if len(l.pending) == 0 {
				l.follow(drawEvent(t, state))
			}
		}
	}
	for len(l.pending) > 0 {
		l.apply()
	}
	if what := l.mismatch(l.whole()); what != "" {
		t.Fatalf("%s is wrong after everything is applied: %+v", what, l.applied)
	}
}

// drawIdle checks Idle against the model and returns a prefix of its result.
func drawIdle(t *rapid.T, l *leader, state modelState) []ExpiredProducer {
	before := rapid.Int64Range(-2, 1000).Draw(t, "before")
	limit := rapid.IntRange(-1, 4).Draw(t, "limit")
	got := l.pendingState.Idle(before, limit)
	want, oldest := l.idle(state, before, limit)
	if !slices.Equal(got, want) {
		t.Fatalf("Idle(%d) = %+v, want %+v", before, got, want)
	}
	if limit > 0 && before >= oldest && l.pendingState.OldestClock() != min(oldest, l.table.Clock()) {
		t.Fatalf("OldestClock() = %d, want %d", l.pendingState.OldestClock(), oldest)
	}
	return got[:rapid.IntRange(0, len(got)).Draw(t, "prefix length")]
}

func TestPendingStateAgainstWholeLog(t *testing.T) { rapid.Check(t, pendingProgram) }

func FuzzPendingState(f *testing.F) { f.Fuzz(rapid.MakeFuzz(pendingProgram)) }

// TestIdleOfMany compares Idle with a full sort when there are more than MaxExpiredPerEntry
// producers.
func TestIdleOfMany(t *testing.T) {
	const seed = 7
	rng := rand.New(rand.NewPCG(seed, seed))
	l := newLeader(0)
	for i := range MaxExpiredPerEntry + 300 {
		if rng.IntN(10) == 0 {
			now := int64(i)
			l.follow(modelEvent{clock: &now})
		}
		l.follow(modelEvent{identity: batch.Identity{ID: batch.ProducerID(rng.Uint32())}, base: batch.Offset(i)})
	}
	l.propose(modelEvent{expire: l.pendingState.Idle(50, 3)})
	for _, e := range slices.Clone(l.applied[100:200]) {
		if e.isBatch() {
			s := batch.Identity{ID: e.identity.ID, First: 1, Last: 1}
			l.propose(modelEvent{identity: s, base: l.next()})
		}
	}
	state := l.whole()
	for _, limit := range []int{1, 2, 3, 64, 65, 1000, MaxExpiredPerEntry - 1, MaxExpiredPerEntry, MaxExpiredPerEntry + 1, math.MaxInt} {
		for _, before := range []int64{100, 2000, math.MaxInt64} {
			want, _ := l.idle(state, before, min(limit, MaxExpiredPerEntry))
			if got := l.pendingState.Idle(before, limit); !slices.Equal(got, want) {
				t.Errorf("seed %d: Idle(%d, %d) returned %d producers that differ from the %d expected", seed, before, limit, len(got), len(want))
			}
		}
	}
}

// No valid log time or ID is mistaken for a sentinel.
func TestIdleAtTheExtremes(t *testing.T) {
	for _, clock := range []int64{-1, 0, math.MaxInt64} {
		table := New(Rules2, 0)
		table.SetClock(clock)
		table.Record(batch.Identity{ID: 0}, 0, 0)
		pendingState := NewPendingState(table)
		if got := pendingState.OldestClock(); got != clock {
			t.Errorf("OldestClock() = %d, want %d", got, clock)
		}
		if got := pendingState.Idle(clock, 1); !slices.Equal(got, []ExpiredProducer{{NextSequence: 1}}) {
			t.Errorf("unexpected Idle(%d) = %+v", clock, got)
		}
		if got := pendingState.Idle(clock-1, 1); clock > -1 && len(got) > 0 {
			t.Errorf("unexpected Idle(%d) = %+v", clock-1, got)
		}
	}
}

// Excess watermarks merge into the floor in the PendingState as they later do in the table.
func TestPendingWatermarksMergeIntoFloor(t *testing.T) {
	const seed = 8
	l := newLeader(0)
	for _, start := range rand.New(rand.NewPCG(seed, seed)).Perm(1300) {
		s := batch.Identity{ID: batch.ProducerID(start)<<32 | 5}
		l.follow(modelEvent{identity: s, base: l.next()})
	}
	check := func() {
		t.Helper()
		if n := len(l.pendingState.watermarks.list); n > maxWatermarks {
			t.Fatalf("seed %d: %d watermarks, want at most maxWatermarks", seed, n)
		}
		state := l.whole()
		for start := range batch.ProducerID(1301) {
			for counter := range batch.ProducerID(7) {
				s := batch.Identity{ID: start<<32 | counter, First: 1, Last: 1}
				if got, want := l.pendingState.Decide(s), state.decide(s); got != want {
					t.Fatalf("seed %d: Decide(%+v) = %+v, want %+v", seed, s, got, want)
				}
			}
		}
	}
	for list := l.pendingState.Idle(0, 400); len(list) > 0; list = l.pendingState.Idle(0, 400) {
		l.propose(modelEvent{expire: list})
	}
	check()
	for range 2 {
		l.apply()
	}
	check()
	for len(l.pending) > 0 {
		l.apply()
	}
	check()
}

// A PendingState uses memory only for pending proposals, and releases it.
func TestPendingStateReleasesMemory(t *testing.T) {
	table, ids := filled(20_000)
	pendingState := NewPendingState(table)
	identity := func(id batch.ProducerID) batch.Identity { return batch.Identity{ID: id, First: 50, Last: 59} }
	for round := range batch.Offset(3) {
		for i, id := range ids[:10_000] {
			s := identity(id)
			s.First, s.Last = s.First+batch.Sequence(10*round), s.Last+batch.Sequence(10*round)
			pendingState.Record(s, 1<<40+(round*10_000+batch.Offset(i))*10, 0)
		}
	}
	list := pendingState.Idle(math.MaxInt64, MaxExpiredPerEntry)
	pendingState.Expire(list)
	if n := len(pendingState.overlay.slots); pendingState.overlay.n != 10_000+MaxExpiredPerEntry || n > 4*pendingState.overlay.n {
		t.Errorf("%d producers in %d slots", pendingState.overlay.n, n)
	}
	for round := range batch.Offset(3) {
		for i, id := range ids[:10_000] {
			s := identity(id)
			s.First, s.Last = s.First+batch.Sequence(10*round), s.Last+batch.Sequence(10*round)
			table.Record(s, 1<<40+(round*10_000+batch.Offset(i))*10, 0)
			pendingState.Applied(s)
		}
	}
	table.Expire(list)
	pendingState.ExpireApplied(list)
	if n := len(pendingState.overlay.slots); pendingState.overlay.n != 0 || n >= shrinkMin || pendingState.watermarks != &table.watermarks {
		t.Errorf("after applying: %d producers in %d slots, own watermarks = %v", pendingState.overlay.n, n, pendingState.watermarks != &table.watermarks)
	}
	if pendingState.Producers() != 20_000-MaxExpiredPerEntry || table.Producers() != pendingState.Producers() {
		t.Errorf("%d producers, %d in the table", pendingState.Producers(), table.Producers())
	}
}

// checksumOf computes the checksum from a table's encoding, as specified in docs/design/formats.md.
func checksumOf(table []byte) uint64 {
	n, rules2 := tableBytes, binary.BigEndian.Uint16(table) == Rules2
	if rules2 {
		n += leaderStartBytes
	}
	n += watermarkBytes * int(binary.BigEndian.Uint32(table[n-4:]))
	sum := uint64(crc32.Checksum(table[:n], castagnoli))
	for rest := table[n+4:]; len(rest) > 0; rest = rest[n:] {
		batches := int(rest[producerBytes-1])
		if n = producerBytes + batchBytes*batches; rules2 {
			n += runBytes + int(rest[n+runBytes-1]&1)*batches*extraBytes
		}
		sum += uint64(crc32.Checksum(rest[:n], castagnoli))
	}
	return sum
}

// BenchmarkChecksum uses a partition at the default producer limit.
func BenchmarkChecksum(b *testing.B) {
	const producers = 100_000
	table := New(Rules2, 0)
	for i := range windowMax * producers {
		sequence := batch.Sequence(i / producers)
		table.Record(batch.Identity{ID: batch.ProducerID(i % producers), First: sequence, Last: sequence}, batch.Offset(i), 0)
	}
	for b.Loop() {
		table.Checksum()
	}
}
