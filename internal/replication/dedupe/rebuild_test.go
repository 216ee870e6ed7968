package dedupe

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"pgregory.net/rapid"
)

// Partition settings for TestTableIsRebuiltFromTheLog.
const (
	simProducersMax  = 4
	simEvictionAge   = 20 // in log time
	simExpiration    = 60
	simClockInterval = 5
)

// partitionSim simulates a single-replica partition: a segmented log with a snapshot per segment,
// and a leader that enforces the producer limits.
type partitionSim struct {
	*leader
	now int64 // log time
	// segmentStarts are the log positions at which the retained segments start. The whole log is
	// kept for comparison.
	segmentStarts []int
	clones        map[int]*Table // taken at a segment start, not yet written
	snapshots     map[int][]byte
}

func newPartitionSim() *partitionSim {
	l := &partitionSim{leader: newLeader(0), segmentStarts: []int{0}, clones: map[int]*Table{}, snapshots: map[int][]byte{}}
	l.maybeClone()
	l.write(0)
	return l
}

// maybeClone clones the table if a segment without a snapshot starts at the applied position.
func (l *partitionSim) maybeClone() {
	at := len(l.applied)
	if l.snapshots[at] == nil && slices.Contains(l.segmentStarts, at) {
		l.clones[at] = l.table.Clone()
	}
}

// propose appends an entry, preceded by a clock entry if one is due before a batch.
func (l *partitionSim) propose(e modelEvent) {
	if e.isBatch() && l.now-l.pendingState.Clock() >= simClockInterval {
		now := l.now
		l.leader.propose(modelEvent{clock: &now})
	}
	l.leader.propose(e)
}

// expire proposes the expiry of producers that have been idle for the given time, round-tripping
// the entry through its encoding. It returns their number.
func (l *partitionSim) expire(t *rapid.T, idle int64, limit int) int {
	list := l.pendingState.Idle(l.now-idle, limit)
	if len(list) == 0 {
		return 0
	}
	list, err := ParseExpired(AppendExpired(nil, list))
	if err != nil {
		t.Fatal(err)
	}
	l.propose(modelEvent{expire: list})
	return len(list)
}

// produce submits a batch. At the producer limit a new producer evicts others or is rejected.
func (l *partitionSim) produce(t *rapid.T, s batch.Identity) {
	d := l.pendingState.Decide(s)
	if d.AddsProducer() && l.pendingState.Producers() >= simProducersMax && l.expire(t, simEvictionAge, 2) == 0 {
		return
	}
	if d.Outcome == Append {
		l.propose(modelEvent{identity: s, base: l.next()})
	}
}

func (l *partitionSim) applySome(n int) {
	for range min(n, len(l.pending)) {
		l.apply()
		l.maybeClone()
	}
}

// write encodes the clones at even or odd positions, so that snapshots complete out of order.
func (l *partitionSim) write(only int) {
	for at, c := range l.clones {
		if at%2 == only {
			l.snapshots[at] = c.AppendTo(nil)
			delete(l.clones, at)
		}
	}
}

// retain deletes the segments before the second snapshot.
func (l *partitionSim) retain() {
	if snapshots := slices.Sorted(maps.Keys(l.snapshots)); len(snapshots) > 1 {
		delete(l.snapshots, snapshots[0])
		deleted := func(at int) bool { return at < snapshots[1] }
		maps.DeleteFunc(l.clones, func(at int, _ *Table) bool { return deleted(at) })
		l.segmentStarts = slices.DeleteFunc(l.segmentStarts, deleted)
	}
}

// restart keeps a random prefix of the proposals and recovers from a random snapshot, as if newer
// ones were corrupt. All in-memory state is lost, including unwritten clones.
func (l *partitionSim) restart(t *rapid.T) {
	log := slices.Concat(l.applied, l.pending[:rapid.IntRange(0, len(l.pending)).Draw(t, "written")])
	l.segmentStarts = slices.DeleteFunc(l.segmentStarts, func(at int) bool { return at > len(log) })
	from := rapid.SampledFrom(slices.Sorted(maps.Keys(l.snapshots))).Draw(t, "base")
	table, err := Parse(l.snapshots[from])
	if err != nil {
		t.Fatal(err)
	}
	maps.DeleteFunc(l.snapshots, func(at int, _ []byte) bool { return at > from })
	l.leader = &leader{table: table, pendingState: NewPendingState(table), applied: slices.Clone(log[:from])}
	clear(l.clones)
	for _, e := range log[from:] {
		l.follow(e)
		l.maybeClone()
	}
	l.pendingState = NewPendingState(table)
}

// step performs one random operation.
func (l *partitionSim) step(t *rapid.T) {
	switch rapid.SampledFrom([]string{
		"produce", "produce", "produce", "produce", "time", "time", "expire", "apply", "apply", "roll", "write", "retain", "restart",
	}).Draw(t, "step") {
	case "produce":
		for range rapid.IntRange(1, 5).Draw(t, "batches") {
			l.produce(t, drawIdentity(t, l.whole()))
		}
	case "time":
		l.now += rapid.Int64Range(1, 50).Draw(t, "time")
	case "expire":
		l.expire(t, simExpiration, MaxExpiredPerEntry)
	case "apply":
		l.applySome(rapid.IntRange(1, 8).Draw(t, "entries"))
	case "roll":
		if end := len(l.applied) + len(l.pending); end > l.segmentStarts[len(l.segmentStarts)-1] {
			l.segmentStarts = append(l.segmentStarts, end)
			l.maybeClone()
		}
	case "write":
		l.write(rapid.IntRange(0, 1).Draw(t, "which"))
	case "retain":
		l.retain()
	case "restart":
		l.restart(t)
	}
}

// check compares the table and all snapshots with a replay of the whole log.
func (l *partitionSim) check(t *rapid.T) {
	state := l.whole()
	if what := l.mismatch(state); what != "" {
		t.Fatalf("%s is wrong after %+v, proposed %+v", what, l.applied, l.pending)
	}
	if len(state.known) > simProducersMax {
		t.Fatalf("%d producers, want at most simProducersMax", len(state.known))
	}
	for at, base := range l.snapshots {
		m := model{events: l.applied[:at]}
		s := m.state()
		if !bytes.Equal(base, s.bytes()) {
			t.Fatalf("snapshot at %d = %x, want %x", at, base, s.bytes())
		}
	}
}

// rebuildProgram produces, retries, expires, evicts, rolls, snapshots, applies retention and
// restarts at random. The table and every snapshot must equal a replay of the whole log, byte for
// byte.
func rebuildProgram(t *rapid.T) {
	l := newPartitionSim()
	for range rapid.IntRange(1, 80).Draw(t, "steps") {
		l.step(t)
		l.check(t)
	}
	l.applySome(len(l.pending))
	l.write(0)
	l.write(1)
	l.check(t)
	if newest := l.segmentStarts[len(l.segmentStarts)-1]; l.snapshots[newest] == nil {
		t.Fatalf("segment at %d has no snapshot", newest)
	}
	l.restart(t)
	l.check(t)
}

func TestTableIsRebuiltFromTheLog(t *testing.T) { rapid.Check(t, rebuildProgram) }

func FuzzTableIsRebuiltFromTheLog(f *testing.F) { f.Fuzz(rapid.MakeFuzz(rebuildProgram)) }
