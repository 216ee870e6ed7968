package sharequeue

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

const testGroup = "workers"

var errTest = errors.New("injected failure")

// fixture runs a Leader in virtual time, as its Partition and its Host.
type fixture struct {
	t      testing.TB
	leader *Leader
	now    time.Time
	log    Log
	logged strings.Builder

	settings    share.Settings
	stale, full bool
	skew        time.Duration // of the time of day
	budget      *Budget

	// keyAt gives the records their keys, and the offsets in removed then have no record.
	keyAt   func(batch.Offset) share.KeyHash
	removed map[batch.Offset]bool
	scanned int // keys that fetches have reported

	committed sharestate.State
	// inFlight has the proposed frames, which are committed at once unless slowDisk is set.
	inFlight []proposal
	slowDisk bool
	frames   int

	tasks  []func(time.Time)
	timers []timer

	// position is what the coordinator stores. While holdCalls is set, the replies wait in calls.
	position  share.Position
	defaults  settings.ShareDefaults
	callErr   error
	holdCalls bool
	calls     []func()
	reports   []share.Position
	crowd

	// writes has the writes of dead letters that the test has not ended.
	writes []letterWrite
	counts [share.Outcomes]int64

	holders map[uint64]*testHolder // by session
}

// testHolder implements Holder.
type testHolder struct {
	locks   int64
	paused  time.Duration
	excused bool
}

func (h *testHolder) AddLocks(n int64)       { h.locks += n }
func (h *testHolder) Locks() int64           { return h.locks }
func (*testHolder) NoteExpiry(time.Duration) {}
func (h *testHolder) Paused() time.Duration  { return h.paused }
func (h *testHolder) Excused() bool          { return h.excused }

func (f *fixture) holder(id sessionID) *testHolder {
	if f.holders[uint64(id)] == nil {
		f.holders[uint64(id)] = &testHolder{}
	}
	return f.holders[uint64(id)]
}

type proposal struct {
	frame     sharestate.Frame
	committed func(time.Time)
}

type timer struct {
	at   time.Time
	fire func()
}

type letterWrite struct {
	share.DeadLetters
	done func(batch.Offset, error)
}

// newFixture returns a leader of a log with 100 offsets, whose group starts at 0.
func newFixture(t testing.TB) *fixture {
	f := &fixture{
		t:        t,
		now:      time.Unix(1000, 0),
		log:      Log{LastStable: 100, HighWatermark: 100},
		settings: share.Settings{LockDuration: 30 * time.Second, DeliveryLimit: 3, MaxLocks: 50, StoresDelays: true},
		position: share.Position{ID: share.StateID{1}},
		holders:  map[uint64]*testHolder{},
		removed:  map[batch.Offset]bool{},
		budget:   NewBudget(32<<20, 1<<30),
	}
	f.failOver()
	return f
}

// failOver replaces the leader, and loses the frames in flight.
func (f *fixture) failOver() {
	if f.leader != nil {
		f.leader.Close()
	}
	f.inFlight, f.tasks, f.timers, f.calls, f.writes = nil, nil, nil, nil, nil

	logger := slog.New(slog.NewTextHandler(&f.logged, nil))
	f.leader = NewLeader(Config{Partition: f, Host: f, Logger: logger, State: &f.committed, Log: f.log})
}

func (f *fixture) Committed() *sharestate.State { return &f.committed }
func (f *fixture) MetadataStale() bool          { return f.stale }
func (f *fixture) ClaimSpace(int) bool          { return !f.full }
func (f *fixture) Time() time.Time              { return f.now.Add(f.skew) }
func (f *fixture) Budget() *Budget              { return f.budget }
func (f *fixture) Post(task func(time.Time))    { f.tasks = append(f.tasks, task) }

func (f *fixture) Settings(_ string, defaults settings.ShareDefaults) share.Settings {
	s := f.settings
	s.ReadCommitted = s.ReadCommitted || defaults == settings.CurrentShareDefaults
	return s
}

func (f *fixture) Count(_ string, o share.Outcome, records int64) { f.counts[o] += records }

func (f *fixture) After(d time.Duration, fire func()) {
	f.timers = append(f.timers, timer{f.now.Add(d), fire})
}

func (f *fixture) Propose(frame sharestate.Frame, committed func(time.Time)) {
	parsed, err := sharestate.ParseFrame(frame.AppendTo(nil))
	if err != nil {
		f.t.Fatalf("frame %+v: %v", frame, err)
	}
	f.inFlight = append(f.inFlight, proposal{parsed, committed})
	f.frames++
}

func (f *fixture) Join(group string, done func(share.Reported, error)) {
	parked, defaults := f.parked[group].Exists(), f.defaults
	f.callFor(group, func(p share.Position, err error) {
		done(share.Reported{Position: p, Parked: parked, Defaults: defaults}, err)
	})
}

// callFor replies with the coordinator's position for a group.
func (f *fixture) callFor(group string, done func(share.Position, error)) {
	p, err := f.position, f.callErr
	if group != testGroup {
		copy(p.ID[1:], group)
	}
	if stored, found := f.parked[group]; found {
		p = stored
	}

	if f.holdCalls {
		f.calls = append(f.calls, func() { done(p, err) })
	} else {
		done(p, err)
	}
}

func (f *fixture) Report(group string, p share.Position, done func(share.Position, error)) {
	f.reports = append(f.reports, p)
	f.callFor(group, done)
}

func (f *fixture) WriteDeadLetters(letters share.DeadLetters, done func(batch.Offset, error)) {
	f.writes = append(f.writes, letterWrite{letters, done})
}

// run takes steps and commits frames until nothing is left to do.
func (f *fixture) run() {
	for len(f.tasks) > 0 || len(f.inFlight) > 0 && !f.slowDisk {
		tasks := f.tasks
		f.tasks = nil
		for _, task := range tasks {
			task(f.now)
		}
		f.leader.EndStep(f.now)

		for len(f.inFlight) > 0 && !f.slowDisk {
			p := f.inFlight[0]
			f.inFlight = f.inFlight[1:]
			f.committed.Apply(p.frame)
			p.committed(f.now)
		}
	}
}

func (f *fixture) step(task func(time.Time)) {
	f.Post(task)
	f.run()
}

func (f *fixture) advance(d time.Duration) {
	end := f.now.Add(d)
	for {
		slices.SortStableFunc(f.timers, func(a, b timer) int { return a.at.Compare(b.at) })
		if len(f.timers) == 0 || f.timers[0].at.After(end) {
			f.now = end
			return
		}

		next := f.timers[0]
		f.timers = f.timers[1:]
		if next.at.After(f.now) {
			f.now = next.at
		}
		next.fire()
		f.run()
	}
}

func (f *fixture) observe(change func(*Log)) {
	change(&f.log)
	f.leader.Observe(f.now, f.log)
	f.run()
}

func (f *fixture) reply() {
	call := f.calls[0]
	f.calls = f.calls[1:]
	call()
	f.run()
}

func (f *fixture) endWrite(written batch.Offset, err error) {
	w := f.writes[0]
	f.writes = f.writes[1:]
	w.done(written, err)
	f.run()
}

// sessionID identifies a share session of testGroup.
type sessionID uint64

// upTo is the most records that a fetch asks for.
type upTo int

// nothing is the result of a fetch that has got no records.
const nothing = ""

func member(id sessionID) Session { return Session{Group: testGroup, ID: uint64(id)} }

// offsets returns the range that includes both first and last.
func offsets(first, last batch.Offset) share.Range { return share.Range{First: first, Next: last + 1} }

func offset(only batch.Offset) share.Range { return offsets(only, only) }

// fetch is a request that reads exactly its turn, and finds a record at each offset that is not removed. Its member
// is idle on all other nodes, so it follows an invitation at once.
type fetch struct {
	Fetch
	// slow means that the fetch takes its turn and does not come back, and gone that it has ended.
	slow, gone bool

	turn     share.Ranges
	heldBack bool
	drain    time.Duration // of its invitation
	acquired []share.Acquired
	err      error
}

func newFetch(id sessionID, records upTo) *fetch {
	return &fetch{Fetch: Fetch{Session: member(id), Mode: Invite, MaxRecords: int(records), MaxWait: time.Hour}}
}

func (r *fetch) done(acquired []share.Acquired, err error) bool {
	r.acquired, r.err = acquired, err
	return !r.gone
}

// String describes the result, as in "offsets 0-4 (attempt 1), offset 7 (attempt 2)".
func (r *fetch) String() string {
	var parts []string
	for _, a := range r.acquired {
		if a.Next == a.First+1 {
			parts = append(parts, fmt.Sprintf("offset %d (attempt %d)", a.First, a.Count))
		} else {
			parts = append(parts, fmt.Sprintf("offsets %d-%d (attempt %d)", a.First, a.Next-1, a.Count))
		}
	}
	return strings.Join(parts, ", ")
}

func (f *fixture) start(r *fetch) *fetch {
	r.Holder = f.holder(sessionID(r.ID))
	r.Offer = func(o Offer) bool {
		if r.drain = max(r.drain, o.Drain); o.Invited && r.Holder.Locks() == 0 {
			r.Mode = Reserved
			f.Post(func(now time.Time) { f.leader.Fetch(now, r.Fetch) })
		}

		r.turn, r.heldBack, r.err = o.Turn, r.heldBack || o.HeldBack, o.Err
		if o.Turn.Len() > 0 && !r.slow && !r.gone {
			a := f.describe(r, o)
			f.Post(func(now time.Time) { f.leader.Acquire(now, a) })
		}
		return !r.gone
	}
	f.step(func(now time.Time) { f.leader.Fetch(now, r.Fetch) })
	return r
}

// describe reads a turn.
func (f *fixture) describe(r *fetch, o Offer) Acquisition {
	a := Acquisition{
		Session: r.Session, Read: o.Turn, Records: o.Turn, Secret: o.Secret,
		MaxRecords: r.MaxRecords, Exact: true, LastAttempt: o.LastAttempt, Done: r.done,
	}
	if f.keyAt == nil {
		return a
	}

	a.Records = nil
	for _, read := range o.Turn {
		for at := read.First; at < read.Next; at++ {
			if f.removed[at] {
				continue
			}
			if last := len(a.Records) - 1; last >= 0 && a.Records[last].Next == at {
				a.Records[last].Next++
			} else {
				a.Records = append(a.Records, offset(at))
			}
			if o.Secret.Exists() {
				a.Keys = append(a.Keys, f.keyAt(at))
			}
		}
	}
	f.scanned += len(a.Keys)
	return a
}

func (f *fixture) fetch(id sessionID, records upTo) *fetch {
	return f.start(newFetch(id, records))
}

// read lets a session report a read of its own.
func (f *fixture) read(id sessionID, a Acquisition) *fetch {
	r := newFetch(id, upTo(a.MaxRecords))
	r.slow = true
	f.start(r)

	a.Session, a.Done = r.Session, r.done
	f.step(func(now time.Time) { f.leader.Acquire(now, a) })
	return r
}

func (f *fixture) want(r *fetch, want string) {
	f.t.Helper()
	if got := r.String(); got != want || r.err != nil {
		f.t.Fatalf("session %d has got %q and the error %v, want %q", r.ID, got, r.err, want)
	}
}

var errNoResponse = errors.New("no response yet")

func ack(kind share.AckType, r share.Range) share.Ack {
	return share.Ack{Range: r, Type: kind}
}

// startAck returns where the result of the acknowledgments will be.
func (f *fixture) startAck(id sessionID, acks ...share.Ack) *error {
	result := new(errNoResponse)
	a := Acknowledgment{Session: member(id), Acks: acks, Done: func(err error) { *result = err }}
	f.step(func(now time.Time) { f.leader.Acknowledge(now, a) })
	return result
}

func (f *fixture) wantAck(want error, id sessionID, acks ...share.Ack) {
	f.t.Helper()
	if err := *f.startAck(id, acks...); !errors.Is(err, want) {
		f.t.Fatalf("acknowledgments %+v of session %d: %v, want %v", acks, id, err, want)
	}
}

func (f *fixture) end(id sessionID) {
	f.step(func(now time.Time) { f.leader.EndSession(now, member(id)) })
}

func (f *fixture) progress() share.Progress {
	f.t.Helper()
	all := f.leader.Progress()
	if len(all) != 1 {
		f.t.Fatalf("the partition has %d share groups, want 1", len(all))
	}
	return all[0]
}

func (f *fixture) wantStart(want batch.Offset) {
	f.t.Helper()
	if got := f.committed.Groups()[0].Position().Start; got != want {
		f.t.Fatalf("the committed start offset is %d, want %d", got, want)
	}
}
