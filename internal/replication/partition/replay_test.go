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

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

var replaySeeds = flag.Int("replay.seeds", testsize.Pick(2, 12),
	"number of scripts in TestPendingStateMatchesLogReplay")

// The test calls a state machine between the turns of a stepped loop. The script flushes entries
// late, and a restart loses the unflushed ones. At every step:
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
			r.drain()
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
	testHost
	t        *testing.T
	rng      *rand.Rand
	node     *steptest.Node
	settings *Settings
	core     *stateMachine
	now      time.Time
	drops    bool // Raft drops all proposals

	accepted  []acceptedEntry // everything Raft has accepted, in log order
	whole     *dedupe.Table   // replay of accepted
	next      batch.Offset    // offset after accepted
	table     *dedupe.Table   // replay of the applied entries
	logStart  batch.Offset    // after the applied entries
	replayed  int             // how many of accepted are in table
	durable   batch.Offset    // offset after the entries on disk
	snapshots int             // snapshots that were compared
	compared  raftid.Index    // of the newest of them
	deleted   []deleteCall

	open   map[*scripted]bool
	held   int
	recent []batch.Identity
}

type acceptedEntry struct {
	index    raftid.Index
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
		t.Record(a.identity, a.base, 0)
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
	r.settings = testSettings()
	r.settings.ProducerExpiration = 40 * time.Second
	r.settings.ProducerEvictionMinAge = 15 * time.Second
	r.whole, r.table = r.fresh(), r.fresh()

	c := steptest.New(t, seed)
	c.Founders = 1
	c.InitialState = r.fresh().AppendTo(nil)
	r.node = c.AddNode(r.openReplica)
	r.node.Start()
	r.drain()
	return r
}

// Now implements raftgroup.Clock.
func (r *replay) Now() time.Time { return r.now }

// fresh returns the initial table, in which producers of ID block 0 may start at any sequence. Its
// rules have no digests, because the script has no log from which a job could compute them.
func (r *replay) fresh() *dedupe.Table { return dedupe.New(dedupe.Rules3, 1) }

// openReplica is like Open, but makes the script the handler of the loop, and shows it all
// proposals.
func (r *replay) openReplica(cfg raftgroup.Config) steptest.Replica {
	cfg.Clock = r
	cfg.Host = r
	var err error
	r.core, err = newStateMachine(testReplica, cfg, r, r.settings)
	must(r.t, err)
	r.core.propose = r.propose

	r.core.loop = raftgroup.NewLoop(cfg, r.core.raft, r)
	r.core.loop.Start()
	return &Replica{sm: r.core, loop: r.core.loop}
}

// Admit implements raftgroup.Handler.
func (r *replay) Admit(now time.Time, subs []*Submission) { r.core.produce(now, subs) }

// Background implements Host. A snapshot is compared before a later job can delete it.
func (r *replay) Background(job func()) {
	job()
	r.compareSnapshots()
}

// restart discards unflushed messages and all waiters, and reopens the log.
func (r *replay) restart() {
	r.node.Kill(false)
	r.node.Start()
	r.deleted = nil
	r.open, r.held = make(map[*scripted]bool), 0

	log := r.node.Log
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
	r.drain()
}

func (r *replay) turn() {
	r.now = r.now.Add(time.Duration(r.rng.IntN(20_000)) * time.Millisecond)
	switch n := r.rng.IntN(100); {
	case n < 2:
		r.restart()
	case n < 8:
		r.drops = true
		if n < 6 {
			r.produce()
		} else {
			r.maintain()
		}
		r.drops = false
	case n < 15:
		r.maintain()
	case n < 70:
		r.produce()
	default:
		r.flush()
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
func (r *replay) produce() {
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
			s.base, s.next, s.dropped = at, h.NextOffset()+at, r.drops
			second.Record(identity, at, 0)
			at = s.next
			r.recent = append(r.recent, identity)
		case dedupe.Duplicate:
			s.base, s.next = s.want.Base, s.want.Last+1
			s.dropped = r.drops && s.base >= accepted
		default: // depends on all earlier batches
			s.next, s.dropped = at, r.drops && at > accepted
		}
		r.open[s], r.held = true, r.held+s.size
		subs, all = append(subs, &Submission{Batch: s.batch, Header: h, Done: s}), append(all, s)
	}
	before := len(r.accepted)
	r.Admit(r.now, subs)
	if c := r.core.retryComparisons; c != nil { // there is no log to read, and every duplicate is a true retry
		results := map[*retryComparison]comparisonResult{}
		for _, w := range c.waiting {
			results[w] = comparisonResult{likeness: keyrules.SameRecords}
		}
		r.core.finishRetryComparisons(r.now, results)
	}
	for _, s := range all {
		if !s.taken {
			r.t.Fatal("buffer not released at the end of the turn")
		}
	}
	r.compare(all, r.accepted[before:])
	r.advance()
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

// propose passes entries on to Raft unless it is to drop them, and adds them to the model.
func (r *replay) propose(entries []*pb.Entry) (raftid.Index, error) {
	if r.drops {
		return dropProposal(entries)
	}
	first, err := r.core.raft.Propose(entries)
	must(r.t, err)

	interval := r.settings.clockInterval().Milliseconds()
	for i, e := range entries {
		a := r.read(first+raftid.Index(i), bytes.Clone(e.GetData()))
		if newest := r.whole.Clock(); a.clock >= 0 && newest >= 0 && a.clock-newest < interval {
			r.t.Fatalf("clock entry %d too soon after %d", a.clock, newest)
		}
		a.replay(r.whole)
		r.next = max(r.next, a.next)
		r.accepted = append(r.accepted, a)
	}
	return first, nil
}

// advance checks the responses, and sometimes hands the accepted entries to the log writer. The
// next flush thus covers only some of the entries in flight.
func (r *replay) advance() {
	r.Publish()
	if r.rng.IntN(2) == 0 {
		r.runTurns()
	}
}

// runTurns runs the loop at least once, and until it is idle.
func (r *replay) runTurns() {
	r.core.loop.Post(func(time.Time) {})
	for r.node.Step() {
	}
}

// Publish implements raftgroup.Handler. It checks the responses.
func (r *replay) Publish() {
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
}

// read decodes an accepted entry and checks its offset and term.
func (r *replay) read(index raftid.Index, data []byte) acceptedEntry {
	a := acceptedEntry{index: index, clock: -1}
	if c, ok := raftlog.DecodeCommand(data); ok {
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
	} else {
		h, err := batch.CheckStored(data)
		must(r.t, err)
		if term := r.core.raft.Term(); h.BaseOffset != r.next || h.Term != term {
			r.t.Fatalf("batch with offset %d and term %d in an entry of term %d, want offset %d", h.BaseOffset, h.Term, term, r.next)
		}
		a.batch, a.rest, a.identity, a.base, a.next = true, data[16:], h.Identity(), h.BaseOffset, h.NextOffset()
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

// flush writes what the log writer has been handed, and applies it. It sometimes asks for a new
// segment.
func (r *replay) flush() {
	for r.node.Flushers.Step() {
	}
	segments := r.node.Log.Segments()
	r.durable = segments.NextOffset()

	// The state machine has released the buffers, which the script has overwritten since.
	for _, a := range r.accepted {
		if a.batch && a.index > r.core.raft.Applied() && a.index <= segments.LastIndex() {
			e, err := segments.Entry(a.index)
			if err != nil || !bytes.Equal(e.Data[16:], a.rest) {
				r.t.Fatalf("entry %d is not the accepted batch: %v", a.index, err)
			}
		}
	}

	if r.rng.IntN(5) == 0 {
		r.core.raft.RequestRoll()
	}
	r.runTurns()
}

// drain flushes until the replica is ready and has applied all its entries.
func (r *replay) drain() {
	for core := r.core.raft; !core.Ready() || core.Applied() < core.LastIndex(); {
		must(r.t, core.Offline())
		r.flush()
	}
}

// check compares the state machine with the model.
func (r *replay) check() {
	must(r.t, r.core.raft.Offline())
	for r.replayed < len(r.accepted) && r.accepted[r.replayed].index <= r.core.raft.Applied() {
		a := r.accepted[r.replayed]
		a.replay(r.table)
		r.logStart = max(r.logStart, a.logStart)
		r.replayed++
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

// compareSnapshots compares each new snapshot file with a replay up to its index.
func (r *replay) compareSnapshots() {
	indexes, err := snapshot.List(r.node.FS, steptest.Dir)
	must(r.t, err)
	for _, index := range indexes {
		if index <= r.compared {
			continue
		}
		r.compared = index
		r.snapshots++

		table := r.fresh()
		var logStart batch.Offset
		for _, a := range r.accepted {
			if a.index <= index {
				a.replay(table)
				logStart = max(logStart, a.logStart)
			}
		}

		got, err := snapshot.Read(r.node.FS, fmt.Sprintf("%s/%020d.base", steptest.Dir, index+1), sections.Schema)
		must(r.t, err)
		if want := table.AppendTo(nil); !bytes.Equal(got.Body, want) || got.LogStart != logStart {
			r.t.Fatalf("the snapshot at index %d has log start %d and\n%x, replay is %d,\n%x",
				index, got.LogStart, got.Body, logStart, want)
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
	if len(r.open) > 0 || r.held != 0 || r.core.highWatermark != r.next {
		r.t.Fatalf("%d wait, %d bytes are held, high watermark %d of %d", len(r.open), r.held, r.core.highWatermark, r.next)
	}
}
