package txnrules

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
)

const (
	testID                     = "payments"
	timeout Time               = 10_000
	alice   security.Principal = "User:alice"
	epoch0  Timestamp          = 1_800_000_000_000 // the wall clock at Time 0
)

var (
	pa, pb, pc = participant(0), participant(1), participant(2)
	errLost    = errors.New("marker lost")
)

func participant(i int) txn.Participant {
	return txn.Participant{Topic: [16]byte{byte(i % 2)}, Partition: int32(i)}
}

// world is what surrounds a Machine.
type world struct {
	now      Time
	skew     Timestamp
	term     batch.Term
	loadedIn batch.Term // the term of the process's last load, or 0
	settings Settings
	rng      *rand.Rand
	accepted txn.Connection
	issued   batch.ProducerID
}

func newWorld(seed uint64) *world {
	return &world{now: 1, term: 3, settings: Settings{Enabled: true, TimeoutMax: time.Hour}, rng: rand.New(rand.NewPCG(seed, 1)), issued: 100}
}

func (w *world) wall() Timestamp { return epoch0 + Timestamp(w.now) + w.skew }

func (w *world) accept() txn.Connection {
	w.accepted++
	return w.accepted
}

func (w *world) issue() batch.ProducerID {
	w.issued++
	return w.issued
}

// load returns a Machine with the state of a log.
func (w *world) load(t testing.TB, log []Record) *Machine {
	m := New(Env{
		Partition: 7, Term: w.term, PreviousTerm: w.loadedIn, Settings: func() Settings { return w.settings }, Random: w.rng.Uint64,
		WallClock: w.wall, Accepted: func() txn.Connection { return w.accepted },
	})
	w.loadedIn = w.term
	for _, r := range log {
		if err := m.Replay(r); err != nil {
			t.Fatalf("Replay(%x) = %v", r, err)
		}
	}
	m.FinishReplay(w.now)
	return m
}

// idleRecord returns the record of an ID of alice without transactions.
func idleRecord(id string, pair txn.Pair) Record {
	e := entry{id: id, stored: stored{pair: pair, previous: txn.NoPair, timeout: time.Duration(timeout) * time.Millisecond, owner: alice, changed: epoch0}}
	return e.record()
}

// fixture drives a Machine whose records commit at once. Markers wait until the test delivers them.
type fixture struct {
	*world
	t         *testing.T
	m         *Machine
	log       []Record
	markers   []Delivery
	decisions []Decision

	// What the next requests carry.
	id        string
	principal security.Principal
	conn      txn.Connection
	located   batch.Term
}

func newFixture(t *testing.T, log ...Record) *fixture {
	f := &fixture{world: newWorld(1), t: t, log: log, id: testID, principal: alice}
	f.conn = f.accept()
	f.reload()
	return f
}

func (f *fixture) flush() {
	f.log = append(f.log, f.m.TakeRecords()...)
	effects := f.m.TakeEffects()
	f.markers, f.decisions = append(f.markers, effects.Markers...), append(f.decisions, effects.Decisions...)
}

func (f *fixture) reload() {
	f.m, f.markers = f.load(f.t, f.log), nil
	f.flush()
}

// overlap loads a record of cluster version 3: a transaction has begun although the last one
// lacks markers.
func (f *fixture) overlap(p txn.Participant) txn.Ref {
	e := f.m.entries[f.id]
	e.ongoing = &ongoing{transaction: transaction{number: 1, started: f.wall(), participants: []txn.Participant{p}}}
	f.log = append(f.log, e.record())

	f.reload()
	f.conn = f.accept()
	return txn.Ref{Number: 1}
}

// pass advances the time, and calls Advance only when Deadline asks for it.
func (f *fixture) pass(d Time) {
	end := f.now + d
	for due := f.m.Deadline(); due != 0 && due <= end; due = f.m.Deadline() {
		f.now = max(f.now, due)
		f.m.Advance(f.now)
		f.flush()
	}
	f.now = end
}

// deliver finishes the markers in flight with err, and returns them.
func (f *fixture) deliver(err error) []Delivery {
	markers := f.markers
	f.markers = nil
	for _, d := range markers {
		f.m.MarkerDone(f.now, d, err)
	}
	f.flush()
	return markers
}

// wantMarkers checks the markers in flight and delivers them.
func (f *fixture) wantMarkers(ref txn.Ref, commit bool, to ...txn.Participant) {
	f.t.Helper()
	var got []txn.Participant
	for _, d := range f.deliver(nil) {
		if d.Marker.Number != ref.Number || d.Marker.Commit != commit {
			f.t.Fatalf("marker = %+v, want number %d and commit %t", d.Marker, ref.Number, commit)
		}
		got = append(got, d.Participant)
	}
	if !slices.Equal(got, slices.SortedFunc(slices.Values(to), compareParticipants)) {
		f.t.Fatalf("markers went to %v, want %v", got, to)
	}
}

func (f *fixture) wantState(want txn.State) txn.Description {
	f.t.Helper()
	d, err := f.m.Describe(f.id)
	if err != nil || d.State != want {
		f.t.Fatalf("Describe() = %+v, %v, want state %s", d, err, want)
	}
	return d
}

// call is a request and, once it is done, its reply.
type call struct {
	Reply
	t    *testing.T
	done bool
}

// call runs a request, and repeats it with a fresh producer ID if it asks for one at once.
func (f *fixture) call(run func(fresh batch.ProducerID, respond func(Reply))) *call {
	c := &call{t: f.t}
	respond := func(r Reply) {
		if c.done {
			f.t.Fatalf("second reply %+v after %+v", r, c.Reply)
		}
		c.Reply, c.done = r, true
	}
	run(NoProducerID, respond)
	if need, ok := errors.AsType[NeedProducerID](c.Err); ok {
		if records := f.m.TakeRecords(); len(records) > 0 || c.Confirm || need.Owner != f.principal {
			f.t.Fatalf("reply %+v with %d records, want a request for an ID of %s without effect", c.Reply, len(records), f.principal)
		}
		c.done, c.Reply = false, Reply{}
		run(f.issue(), respond)
	}
	f.flush()
	return c
}

func (f *fixture) init(pair txn.Pair) *call {
	return f.initWith(txn.Init{TransactionalID: f.id, Pair: pair, Timeout: time.Duration(timeout) * time.Millisecond, Connection: f.conn, Located: f.located})
}

func (f *fixture) initWith(req txn.Init) *call {
	return f.call(func(fresh batch.ProducerID, respond func(Reply)) { f.m.Init(f.now, req, f.principal, fresh, respond) })
}

// start initializes a new producer.
func (f *fixture) start() txn.Pair {
	f.t.Helper()
	return f.init(txn.NoPair).ok().Pair
}

func (f *fixture) add(pair txn.Pair, participants ...txn.Participant) *call {
	return f.call(func(_ batch.ProducerID, respond func(Reply)) {
		f.m.Add(f.now, txn.Add{TransactionalID: f.id, Pair: pair, Participants: participants, Connection: f.conn, Located: f.located}, respond)
	})
}

// The kinds of client, and the outcomes.
const (
	oldClient, newClient = false, true
	abort, commit        = false, true
)

func (f *fixture) join(pair txn.Pair, p txn.Participant, isNew bool) *call {
	return f.call(func(_ batch.ProducerID, respond func(Reply)) {
		f.m.Join(f.now, txn.Join{Writer: txn.Writer{TransactionalID: f.id, Add: isNew}, Pair: pair, Participant: p}, respond)
	})
}

func (f *fixture) end(pair txn.Pair, commit, isNew bool) *call {
	return f.call(func(fresh batch.ProducerID, respond func(Reply)) {
		f.m.End(f.now, txn.End{TransactionalID: f.id, Pair: pair, Commit: commit, RaiseEpoch: isNew, Connection: f.conn, Located: f.located}, fresh, respond)
	})
}

func (f *fixture) pause() *call {
	return f.call(func(_ batch.ProducerID, respond func(Reply)) { f.m.Pause(f.now, respond) })
}

func (c *call) fails(want error) *call {
	c.t.Helper()
	if !c.done || !errors.Is(c.Err, want) || want != nil && !c.Confirm {
		c.t.Fatalf("reply = %+v, done = %t, want error %v", c.Reply, c.done, want)
	}
	return c
}

func (c *call) ok() *call {
	c.t.Helper()
	return c.fails(nil)
}

func (c *call) returns(want txn.Pair) *call {
	c.t.Helper()
	if c.ok(); c.Pair != want {
		c.t.Fatalf("pair = %+v, want %+v", c.Pair, want)
	}
	return c
}

// These are the arguments of confirms.
const withReadIndex, withoutReadIndex = true, false

// confirms checks whether the reply needs a ReadIndex round.
func (c *call) confirms(want bool) *call {
	c.t.Helper()
	if c.ok(); c.Confirm != want {
		c.t.Fatalf("Confirm = %t, want %t", c.Confirm, want)
	}
	return c
}

func (c *call) waits() *call {
	c.t.Helper()
	if c.done {
		c.t.Fatalf("reply = %+v, want none yet", c.Reply)
	}
	return c
}

func raised(p txn.Pair) txn.Pair { return txn.Pair{ID: p.ID, Epoch: p.Epoch + 1} }
