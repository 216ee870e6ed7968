package partition

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

var replaySeeds = flag.Int("replay.seeds", 12, "number of scripts in TestPendingStateMatchesLogReplay")

// The test runs a state machine without its loop. The script flushes storage messages late, and a
// restart loses the unflushed ones. At every step:
//
//   - the pending state decides like a table that has replayed everything Raft accepted;
//   - the applied table and every snapshot match a replay of the applied entries byte for byte;
//   - each submission gets one response, which matches an independent decision in submission order,
//     and succeeds only after its entry is on disk;
//   - the partition uses a batch's bytes only until ReleaseBuffer.
func TestPendingStateMatchesLogReplay(t *testing.T) {
	snapshots, expired := 0, 0
	for seed := range uint64(*replaySeeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := newReplay(t, seed)
			for range 250 {
				r.turn()
			}
			r.flush(len(r.queue))
			r.ended()
			snapshots, expired = snapshots+r.snapshots, expired+r.expired()
		})
	}
	if !t.Failed() && (snapshots < 10**replaySeeds || expired < 2**replaySeeds) {
		t.Errorf("only %d snapshots compared and %d producers expired", snapshots, expired)
	}
}

// replay is a state machine with scripted storage, and a naive model of its log.
type replay struct {
	t     *testing.T
	rng   *rand.Rand
	files *stack
	core  *stateMachine
	now   time.Time

	queue   []*pb.Message // unflushed storage messages, in order
	follows *raft.RawNode // a follower: it drops all proposals

	accepted  []acceptedEntry // everything Raft has accepted, in log order
	whole     *dedupe.Table   // replay of accepted
	next      batch.Offset    // offset after accepted
	table     *dedupe.Table   // replay of the applied entries
	logStart  batch.Offset    // after the applied entries
	replayed  int             // how many of accepted are in table
	durable   batch.Offset    // offset after the entries on disk
	snapshots int             // snapshots that were compared
	deleted   []deleteCall

	open   map[*scripted]bool
	held   int
	recent []batch.Identity
}

type acceptedEntry struct {
	index    seglog.Index
	batch    bool
	rest     []byte // the bytes after the offset and term, which the partition overwrites
	identity batch.Identity
	base     batch.Offset
	next     batch.Offset
	clock    int64 // -1 if none
	// removed and logStart are zero if unused.
	removed  []dedupe.ExpiredProducer
	logStart batch.Offset
}

func (a acceptedEntry) replay(t *dedupe.Table) {
	switch {
	case a.batch:
		t.Record(a.identity, a.base)
	case a.clock >= 0:
		t.SetClock(a.clock)
	case a.removed != nil:
		t.Expire(a.removed)
	}
}

// deleteCall is a DeleteRecords call and its result.
type deleteCall struct {
	before, start, high batch.Offset
	err                 error
	ended               int
}

// scripted is one submission and its expected outcome.
type scripted struct {
	r       *replay
	sent    []byte // as the client sent it
	batch   []byte // the partition's copy
	size    int
	taken   bool
	done    bool
	ack     Ack
	want    dedupe.Decision
	base    batch.Offset // expected offset, or -1
	next    batch.Offset // offset after it, or after everything its rejection depends on
	dropped bool         // Raft dropped what it waits for
}

func (s *scripted) ReleaseBuffer() {
	if s.taken {
		s.r.t.Fatal("ReleaseBuffer called twice")
	}
	s.taken = true
	for i := range s.batch {
		s.batch[i] = 0xee // the client's next request reuses the buffer
	}
}

func (s *scripted) Done(a Ack) {
	if !s.taken || s.done {
		s.r.t.Fatalf("Done called with released = %v, done = %v; want true, false", s.taken, s.done)
	}
	s.ack, s.done = a, true
}

func newReplay(t *testing.T, seed uint64) *replay {
	r := &replay{t: t, rng: rand.New(rand.NewPCG(seed, 2)), now: time.UnixMilli(1_790_000_000_000), open: make(map[*scripted]bool)}
	base := snapshot.Snapshot{Body: r.fresh().AppendTo(nil)}
	r.files = openFilesWith(t, memfs.New(), 1, base)
	r.files.settings.ProducerExpiration, r.files.settings.ProducerEvictionMinAge = 40*time.Second, 15*time.Second
	r.whole, r.table = r.fresh(), r.fresh()
	r.start()
	t.Cleanup(func() {
		must(t, r.files.log.Close())
		must(t, r.files.state.Close())
	})
	return r
}

// Now implements raftgroup.Clock.
func (r *replay) Now() time.Time { return r.now }

// fresh returns the initial table, in which producers of ID block 0 may start at any sequence.
func (r *replay) fresh() *dedupe.Table { return dedupe.New(dedupe.RulesVersion, 1) }

// start creates a state machine on the log and runs it until it is ready.
func (r *replay) start() {
	var err error
	r.core, err = newStateMachine(testReplica, raftgroup.Config{Log: r.files.log, Clock: r, Logger: quiet()}, r.files.host, r.files.settings)
	must(r.t, err)
	follower, err := raftgroup.NewCore(testReplica, raftgroup.Config{Log: r.files.log, Logger: quiet()}, r.core)
	must(r.t, err)
	r.follows = follower.TestHooks().Raft()
	must(r.t, r.core.raft.TestHooks().Campaign())
	for !r.core.raft.Ready() {
		r.advance()
		r.flush(len(r.queue))
	}
}

// restart discards unflushed messages and all waiters, and reopens the log.
func (r *replay) restart() {
	must(r.t, r.files.log.Close())
	r.queue, r.deleted = nil, nil
	r.open, r.held = make(map[*scripted]bool), 0
	log, _, err := raftlog.OpenGroup(stackConfig(r.files.fs, r.files.state, true))
	must(r.t, err)
	r.files.log = log
	kept := slices.IndexFunc(r.accepted, func(a acceptedEntry) bool { return a.index > log.Segments().LastIndex() })
	if kept >= 0 {
		r.accepted = r.accepted[:kept]
	}
	r.whole, r.table, r.replayed, r.next, r.logStart = r.fresh(), r.fresh(), 0, 0, 0
	for _, a := range r.accepted {
		a.replay(r.whole)
		r.next = max(r.next, a.next)
	}
	if r.next != r.durable {
		r.t.Fatalf("log ends at offset %d, want the durable offset %d", r.next, r.durable)
	}
	r.start()
}

func (r *replay) turn() {
	r.now = r.now.Add(time.Duration(r.rng.IntN(20_000)) * time.Millisecond)
	switch n := r.rng.IntN(100); {
	case n < 2:
		r.restart()
	case n < 8:
		leader := r.core.raft.TestHooks().Raft()
		r.core.raft.TestHooks().SetRaft(r.follows)
		if n < 6 {
			r.produce(true)
		} else {
			r.maintain()
		}
		r.core.raft.TestHooks().SetRaft(leader)
	case n < 15:
		r.maintain()
	case n < 70:
		r.produce(false)
	default:
		r.flush(r.rng.IntN(len(r.queue) + 1))
	}
	r.check()
}

// maintain expires or evicts producers, or advances the log start offset.
func (r *replay) maintain() {
	switch r.rng.IntN(3) {
	case 0:
		r.core.expire(r.now)
	case 1:
		r.core.evict(r.now, 0, r.rng.IntN(3)+1)
	default:
		r.deleted = append(r.deleted, deleteCall{high: r.core.highWatermark})
		d := &r.deleted[len(r.deleted)-1]
		d.before = batch.Offset(r.rng.Int64N(int64(r.core.highWatermark)+3)) - 1
		at := len(r.deleted) - 1
		r.core.deleteRecords(deletion{before: d.before, canceled: func() bool { return false }, done: func(start batch.Offset, err error) {
			d := &r.deleted[at]
			d.start, d.err = start, err
			d.ended++
		}})
	}
	r.advance()
}

// produce submits several batches at once. A second table decides on them in order, as if each were
// stored immediately.
func (r *replay) produce(drops bool) {
	second, err := dedupe.Parse(r.whole.AppendTo(nil))
	must(r.t, err)
	at, accepted := r.next, r.next
	var subs []*Submission
	var all []*scripted
	for range r.rng.IntN(7) + 1 {
		identity, n := r.draw(second)
		sent := batchOf(identity.ID, identity.Epoch, identity.First, n, make([]byte, r.rng.IntN(300)))
		s := &scripted{r: r, sent: sent, batch: bytes.Clone(sent), size: len(sent) + submissionBytes, base: -1}
		h, fault := batch.CheckProduce(s.batch)
		if fault != batch.FaultNone {
			r.t.Fatalf("invalid test batch: %v", fault)
		}
		s.want = second.Decide(identity)
		switch s.want.Outcome {
		case dedupe.Append:
			s.base, s.next, s.dropped = at, h.NextOffset()+at, drops
			second.Record(identity, at)
			at = s.next
			r.recent = append(r.recent, identity)
		case dedupe.Duplicate:
			s.base, s.next = s.want.Base, s.want.Last+1
			s.dropped = drops && s.base >= accepted
		default: // depends on all earlier batches
			s.next, s.dropped = at, drops && at > accepted
		}
		r.open[s], r.held = true, r.held+s.size
		subs, all = append(subs, &Submission{Batch: s.batch, Header: h, Done: s}), append(all, s)
	}
	r.core.produce(r.now, subs)
	if c := r.core.comparisons; c != nil { // there is no log to read, and every duplicate is a true retry
		results := map[*comparison]likeness{}
		for _, w := range c.waiting {
			results[w] = sameRecords
		}
		r.core.finishComparisons(r.now, results)
	}
	for _, s := range all {
		if !s.taken {
			r.t.Fatal("buffer not released at the end of the turn")
		}
	}
	before := len(r.accepted)
	r.advance()
	r.compare(all, r.accepted[before:])
}

// compare checks that Raft accepted exactly the batches that should be stored.
func (r *replay) compare(all []*scripted, accepted []acceptedEntry) {
	for _, s := range all {
		if s.want.Outcome != dedupe.Append || s.dropped {
			continue
		}
		if len(accepted) > 0 && !accepted[0].batch {
			accepted = accepted[1:]
		}
		if len(accepted) == 0 || accepted[0].base != s.base || !bytes.Equal(accepted[0].rest, s.sent[16:]) {
			r.t.Fatalf("the batch for offset %d is not what was accepted: %+v", s.base, accepted)
		}
		accepted = accepted[1:]
	}
	if len(accepted) > 0 {
		r.t.Fatalf("accepted entries that were never submitted: %+v", accepted)
	}
}

// draw returns a batch of one of six producers: usually the next one, otherwise a retry, a gap, an
// overlap or another epoch.
func (r *replay) draw(second *dedupe.Table) (batch.Identity, int32) {
	n := int32(r.rng.IntN(3) + 1)
	if r.rng.IntN(20) == 0 {
		return batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}, n
	}
	if back := min(len(r.recent), 12); back > 0 && r.rng.IntN(5) == 0 {
		s := r.recent[len(r.recent)-1-r.rng.IntN(back)]
		if s.ID >= 0 {
			return s, int32((uint32(s.Last)-uint32(s.First))&(1<<31-1)) + 1
		}
	}
	id := batch.ProducerID(r.rng.IntN(3)) | batch.ProducerID(r.rng.IntN(2))<<32
	seen := second.Decide(batch.Identity{ID: id, Epoch: 0, First: 0, Last: 0}).SeenEpoch
	epoch := max(seen, 0)
	first := second.Decide(batch.Identity{ID: id, Epoch: epoch, First: 1 << 30, Last: 1 << 30}).Expected
	switch k := r.rng.IntN(100); {
	case seen < 0 && id>>32 == 0: // start just below the sequence wrap
		first = 1<<31 - 1 - batch.Sequence(r.rng.IntN(20))
	case k < 8: // gap
		first = batch.AddSequence(first, int32(r.rng.IntN(3)+1))
	case k < 12: // overlap
		first = batch.AddSequence(first, 1<<31-1-int32(r.rng.IntN(4)))
	case k < 17:
		epoch, first = epoch+1, batch.Sequence(r.rng.IntN(10)/9)
	case k < 20:
		epoch = max(epoch-1, 0)
	}
	return batch.Identity{ID: id, Epoch: epoch, First: first, Last: batch.AddSequence(first, n-1)}, n
}

// advance processes Raft's output and checks the responses.
func (r *replay) advance() {
	store, err := r.core.raft.TestHooks().Advance(r.now)
	must(r.t, err)
	r.queue = append(r.queue, store...)
	for _, m := range store {
		for _, e := range m.GetEntries() {
			a := r.read(e)
			if newest := r.whole.Clock(); a.clock >= 0 && newest >= 0 && a.clock-newest < r.files.settings.clockInterval().Milliseconds() {
				r.t.Fatalf("clock entry %d too soon after %d", a.clock, newest)
			}
			a.replay(r.whole)
			r.next = max(r.next, a.next)
			r.accepted = append(r.accepted, a)
		}
	}
	r.core.releaseRejections()
	for _, a := range r.core.responses {
		s := a.done.(*scripted)
		if !r.open[s] {
			r.t.Fatal("second response to a submission")
		}
		delete(r.open, s)
		s.Done(a.ack)
		r.checkResponses(s)
	}
	r.core.responses = r.core.responses[:0]
	if r.held, r.core.freed = r.held-r.core.freed, 0; r.held < len(r.open)*submissionBytes || len(r.open) == 0 && r.held > 0 {
		r.t.Fatalf("%d bytes are held for %d waiting submissions", r.held, len(r.open))
	}
	r.core.onLogStartMoved()
	for _, end := range r.core.afterTurn {
		end()
	}
	r.core.afterTurn = nil
	for due := r.core.raft.TestHooks().TakeDeferred(); len(due) > 0; due = r.core.raft.TestHooks().TakeDeferred() {
		for _, task := range due {
			task(r.now)
		}
		r.advance()
	}
}

// read decodes an accepted entry and checks its offset and term.
func (r *replay) read(e *pb.Entry) acceptedEntry {
	a := acceptedEntry{index: seglog.Index(e.GetIndex()), clock: -1}
	if c, ok := raftlog.DecodeCommand(e.GetData()); ok {
		switch c.Kind {
		case seglog.KindClock:
			a.clock = int64(binary.BigEndian.Uint64(c.Payload))
		case seglog.KindLogStart:
			a.logStart = batch.Offset(binary.BigEndian.Uint64(c.Payload))
		default:
			var err error
			a.removed, err = dedupe.ParseExpired(c.Payload)
			must(r.t, err)
		}
	} else if len(e.GetData()) > 0 {
		h, err := batch.CheckStored(e.GetData())
		must(r.t, err)
		if h.BaseOffset != r.next || uint64(h.Term) != e.GetTerm() {
			r.t.Fatalf("batch with offset %d and term %d in an entry of term %d, want offset %d", h.BaseOffset, h.Term, e.GetTerm(), r.next)
		}
		a.batch, a.rest, a.identity, a.base, a.next = true, e.GetData()[16:], h.Identity(), h.BaseOffset, h.NextOffset()
	}
	return a
}

// checkResponses compares a response with the independent decision.
func (r *replay) checkResponses(s *scripted) {
	switch {
	case s.dropped:
		if !errors.Is(s.ack.Err, raftgroup.ErrNotLeader) || s.ack.Base != -1 {
			r.t.Fatalf("dropped proposal: response = %+v, want ErrNotLeader", s.ack)
		}
	case s.base < 0:
		if !errors.Is(s.ack.Err, ErrRejected) || s.ack.Decision != s.want || s.ack.Base != -1 {
			r.t.Fatalf("want decision %+v, got response %+v", s.want, s.ack)
		}
		if s.next > r.durable {
			r.t.Fatalf("rejection depends on offsets below %d, but the durable offset is %d", s.next, r.durable)
		}
	case s.ack.Err != nil || s.ack.Base != s.base || s.ack.LogStart > r.core.logStart:
		r.t.Fatalf("want offset %d and log start at most %d, got response %+v", s.base, r.core.logStart, s.ack)
	case s.next > r.durable:
		r.t.Fatalf("acknowledged offsets %d to %d, but the durable offset is %d", s.base, s.next, r.durable)
	case s.want.Outcome == dedupe.Duplicate && s.ack.Decision != s.want:
		r.t.Fatalf("want decision %+v, got response %+v", s.want, s.ack)
	}
}

// flush writes the oldest n storage messages like a flusher, and delivers their responses.
func (r *replay) flush(n int) {
	var responses []*pb.Message
	var rolled []seglog.Index
	segments := r.files.log.Segments()
	for _, m := range r.queue[:n] {
		if m.GetTerm() > 0 {
			pos, err := r.files.state.SetVote(testGroup, m.GetTerm(), m.GetVote())
			must(r.t, err)
			must(r.t, r.files.state.Sync(pos))
		}
		for _, e := range m.GetEntries() {
			must(r.t, segments.Append([]seglog.Entry{logEntry(e)}))
		}
		responses = append(responses, m.GetResponses()...)
	}
	must(r.t, segments.Sync())
	if r.rng.IntN(10) == 0 && r.core.raft.Log().Segments().End().Segment <= segments.LastIndex() {
		must(r.t, segments.Roll())
		rolled = []seglog.Index{segments.End().Segment}
	}
	r.durable = segments.NextOffset()
	r.queue = r.queue[n:]
	must(r.t, r.core.raft.TestHooks().Step(r.now, rolled, responses))
	r.advance()
}

func logEntry(e *pb.Entry) seglog.Entry {
	entry := seglog.Entry{Kind: seglog.KindBatch, Term: batch.Term(e.GetTerm()), Data: e.GetData()}
	if c, ok := raftlog.DecodeCommand(e.GetData()); ok {
		entry.Kind, entry.Version, entry.Data = c.Kind, c.Version, c.Payload
	} else if len(e.GetData()) == 0 {
		entry.Kind, entry.Version = seglog.KindEmpty, 1
	}
	return entry
}

// check compares the state machine with the model.
func (r *replay) check() {
	for r.replayed < len(r.accepted) && r.accepted[r.replayed].index <= r.core.raft.Applied() {
		a := r.accepted[r.replayed]
		a.replay(r.table)
		r.logStart = max(r.logStart, a.logStart)
		r.replayed++
		r.compareSnapshot(a)
	}
	if r.core.logStart != r.logStart {
		r.t.Fatalf("log start %d, replay %d", r.core.logStart, r.logStart)
	}
	if got, want := r.core.table.AppendTo(nil), r.table.AppendTo(nil); !bytes.Equal(got, want) {
		r.t.Fatalf("applied table is\n%x, replay is\n%x", got, want)
	}
	if r.core.next != r.next || r.core.pending.Clock() != r.whole.Clock() {
		r.t.Fatalf("next offset %d, clock %d; replay %d, %d", r.core.next, r.core.pending.Clock(), r.next, r.whole.Clock())
	}
	for start := range batch.ProducerID(2) {
		for counter := range batch.ProducerID(4) {
			r.probe(start<<32 | counter)
		}
	}
}

// compareSnapshot compares the snapshot after an entry, if there is one, with the replay.
func (r *replay) compareSnapshot(a acceptedEntry) {
	for {
		index, snapshot, ok := r.core.raft.TestHooks().TakeSnapshot(a.index)
		if !ok {
			return
		}
		if index < a.index {
			continue // taken before a restart
		}
		r.snapshots++
		if got, want := snapshot.Body.AppendTo(nil), r.table.AppendTo(nil); !bytes.Equal(got, want) || snapshot.LogStart != r.logStart {
			r.t.Fatalf("the snapshot at index %d has log start %d and\n%x, replay is %d,\n%x", index, snapshot.LogStart, got, r.logStart, want)
		}
	}
}

func (r *replay) probe(id batch.ProducerID) {
	d := r.whole.Decide(batch.Identity{ID: id, Epoch: 0, First: 1, Last: 1})
	for epoch := max(d.SeenEpoch-1, 0); epoch <= d.SeenEpoch+1; epoch++ {
		next := max(r.whole.Decide(batch.Identity{ID: id, Epoch: epoch, First: 1 << 30, Last: 1 << 30}).Expected, 0)
		for back := int32(-18); back <= 2; back++ {
			first := batch.AddSequence(next, back&(1<<31-1))
			for n := range int32(3) {
				s := batch.Identity{ID: id, Epoch: epoch, First: first, Last: batch.AddSequence(first, n)}
				if got, want := r.core.pending.Decide(s), r.whole.Decide(s); got != want {
					r.t.Fatalf("%+v: pending state decides %+v, replay %+v", s, got, want)
				}
			}
		}
	}
}

// expired counts the producers that the accepted entries remove.
func (r *replay) expired() int {
	n := 0
	for _, a := range r.accepted {
		n += len(a.removed)
	}
	return n
}

// ended checks that nothing waits or is held after the final flush.
func (r *replay) ended() {
	r.check()
	for _, d := range r.deleted {
		right := d.err == nil && d.start >= d.before || errors.Is(d.err, raftgroup.ErrNotLeader)
		if d.before > d.high {
			right = errors.Is(d.err, ErrOutOfRange)
		}
		if !right || d.ended != 1 {
			r.t.Fatalf("%+v", d)
		}
	}
	if n := reflect.ValueOf(r.core.pending).Elem().FieldByName("overlay").FieldByName("n").Int(); n != 0 {
		r.t.Fatalf("pending state holds %d producers with nothing in flight", n)
	}
	if len(r.open) > 0 || r.held != 0 || !r.core.raft.TestHooks().Settled() || r.core.highWatermark != r.next {
		r.t.Fatalf("%d wait, %d bytes are held, settled: %v, high watermark %d of %d", len(r.open), r.held, r.core.raft.TestHooks().Settled(), r.core.highWatermark, r.next)
	}
}
