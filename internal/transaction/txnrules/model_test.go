package txnrules

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// model runs clients, participants and a Machine over a network that delays, repeats and drops
// messages, and a log that commits one record at a time.
type model struct {
	*world
	t *testing.T
	m *Machine

	log       []Record
	committed int
	held      []heldAction
	durable   *Machine // loaded from the committed records
	rewrite   struct {
		active    bool
		from, end int // positions in log; end is 0 until the last chunk is appended
		next      string
	}
	network, markers []func()
	stalled          []func() // requests that arrive much later
	withheld         bool     // no marker arrives

	clients   []*client
	open      map[slot]string // the transactional ID of each transaction that is open in a participant
	marked    map[slot]bool
	decided   map[txn.Number]txn.Outcome // by the committed records
	began     map[txn.Number]Time
	writers   map[txn.Number][]*attempt
	receivers map[txn.Pair]*client
	commits   int
	crowded   bool           // IDs are evicted, and do not expire
	seen      map[string]int // how often each notable event happened
}

type slot struct {
	txn.Participant
	number txn.Number
}

// heldAction runs once the log is committed up to end.
type heldAction struct {
	end int
	run func()
}

// client is a producer with at most one request that it still waits for.
type client struct {
	id      string
	isNew   bool
	pair    txn.Pair
	ready   bool // pair is initialized
	conn    txn.Connection
	request int // numbers the requests, so that responses to abandoned ones are dropped
	waiting bool
	attempt *attempt
}

// attempt is a transaction as its client sees it.
type attempt struct {
	todo          []txn.Participant
	added         bool // an old client has added the next participant
	number        txn.Number
	commit, ended bool // ended means that EndTxn was sent
}

func TestModel(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runModel(t, seed, seen) })
	}
	for _, event := range []string{"commit", "abort", "timeout", "overflow", "rewrite", "crash", "pause held", "expiry", "eviction",
		txn.ErrAbandonedConnection.Error(), txn.ErrMarkersPending.Error(), txn.ErrFenced.Error(), errEvicted.Error()} {
		if seen[event] < 5 {
			t.Errorf("%q happened %d times, want at least 5", event, seen[event])
		}
	}
}

// FuzzModel runs the model with further seeds.
func FuzzModel(f *testing.F) {
	f.Add(uint64(16))
	f.Fuzz(func(t *testing.T, seed uint64) { runModel(t, seed, map[string]int{}) })
}

// The simulator replays a run from its seed.
func TestModelIsDeterministic(t *testing.T) {
	if a, b := runModel(t, 1, map[string]int{}), runModel(t, 1, map[string]int{}); !reflect.DeepEqual(a, b) {
		t.Error("two runs with one seed wrote different logs")
	}
}

func runModel(t *testing.T, seed uint64, seen map[string]int) []Record {
	x := &model{
		world: newWorld(seed), t: t, seen: seen, open: map[slot]string{}, marked: map[slot]bool{}, began: map[txn.Number]Time{},
		decided: map[txn.Number]txn.Outcome{}, writers: map[txn.Number][]*attempt{}, receivers: map[txn.Pair]*client{},
	}
	for i, id := range []string{"a", "b", "c", "c"} { // the last two fence each other
		x.clients = append(x.clients, &client{id: id, isNew: i%2 == 0, pair: txn.NoPair, conn: x.accept()})
		x.log = append(x.log, idleRecord(id, txn.Pair{ID: batch.ProducerID(i), Epoch: epochMax - batch.Epoch(x.rng.IntN(6))}))
	}

	// Some runs have evictions in place of expiry, which lets zombies return.
	if seed%4 == 3 {
		x.crowded = true
		x.settings.BytesMax = 8 * (entryBytes + fixedBytes)
	}

	x.committed = len(x.log)
	x.crash()
	for range 6000 {
		x.step()
		x.flush()
	}
	x.finish()
	return x.log
}

func (x *model) step() {
	switch n := x.rng.IntN(1000); {
	case n < 250:
		x.act(x.clients[x.rng.IntN(len(x.clients))])
	case n < 260:
		x.deliver(&x.stalled)
	case n < 600:
		x.deliver(&x.network)
	case n < 750 && !x.withheld:
		x.deliver(&x.markers)
	case n < 930:
		x.commitOne()
	case n < 975:
		x.advance(Time(x.rng.IntN(100)))
	case n < 978:
		x.advance(Time(x.rng.Int64N(int64(timeout))))
	case n < 983:
		x.withheld = !x.withheld && x.rng.IntN(4) == 0
	case n < 986:
		for range x.rng.IntN(4) { // the next leader inherits some records
			x.commitOne()
		}
		x.crash()
	case n < 988:
		x.backup()
	case n < 990 && !x.crowded:
		x.seen["expiry"] += x.m.Expire(x.now, 3*time.Second, x.wall()-3000)
	case n < 992 && x.crowded:
		x.crowd()
	case n < 993:
		x.skew = Timestamp(x.rng.IntN(3)-1) << 30
	default:
		x.rewriteChunk()
	}
}

// crowd lets the finished IDs grow old, and then initializes one that is never used again.
func (x *model) crowd() {
	x.advance(keepAfterEnd)
	fresh := x.issue()
	req := txn.Init{TransactionalID: fmt.Sprint(fresh), Pair: txn.NoPair, Timeout: time.Second}
	x.m.Init(x.now, req, alice, fresh, func(Reply) {})
}

// init handles an Init, and checks that an evicted ID does not return with its old pair.
func (x *model) init(req txn.Init, fresh batch.ProducerID, respond func(Reply)) {
	evicted := x.crowded && x.m.entries[req.TransactionalID] == nil
	x.m.Init(x.now, req, alice, fresh, respond)
	if evicted && req.Pair != txn.NoPair && x.m.entries[req.TransactionalID] != nil {
		x.t.Fatalf("%+v has revived an evicted ID", req)
	}
}

// deliver runs a message. It mostly takes the newest, so that the others are delayed for long.
func (x *model) deliver(queue *[]func()) {
	if len(*queue) == 0 {
		return
	}
	i := len(*queue) - 1
	if x.rng.IntN(4) == 0 {
		i = x.rng.IntN(len(*queue))
	}
	run := (*queue)[i]
	*queue = slices.Delete(*queue, i, i+1)
	run()
}

func (x *model) advance(d Time) {
	x.now += d
	if due := x.m.Deadline(); due != 0 && due <= x.now {
		x.m.Advance(x.now)
	}
}

// afterCommit holds an action until the records of the current step are committed.
func (x *model) afterCommit(run func()) { x.held = append(x.held, heldAction{-1, run}) }

func (x *model) flush() {
	x.log = append(x.log, x.m.TakeRecords()...)
	x.checkRecorded()
	x.checkAges()

	m, effects := x.m, x.m.TakeEffects()
	for _, d := range effects.Markers {
		x.afterCommit(func() { x.sendMarker(m, d) })
	}
	for _, d := range effects.Decisions {
		x.seen[map[Verdict]string{Committed: "commit", Aborted: "abort", TimedOut: "timeout"}[d.Verdict]]++
	}
	x.seen["eviction"] += effects.Evictions
	for i := range x.held {
		if x.held[i].end < 0 {
			x.held[i].end = len(x.log)
		}
	}
	for len(x.held) > 0 && x.held[0].end <= x.committed {
		x.held[0].run()
		x.held = x.held[1:]
	}
}

// checkRecorded checks that the log holds all the state that a response or a read can depend on.
// They wait for the log, so the next coordinator then agrees with them.
func (x *model) checkRecorded() {
	for _, live := range snapshot(x.m) {
		var logged Record
		for i := len(x.log) - 1; i >= 0 && !bytes.Equal(logged.Key, live.Key); i-- {
			logged = x.log[i]
		}
		if !bytes.Equal(logged.Value, live.Value) {
			x.t.Fatalf("the memory has %x, but the log has %x", live, logged)
		}
	}
}

// checkAges checks that no transaction will time out early, and that the log keeps up with its age.
func (x *model) checkAges() {
	for _, e := range x.m.entries {
		if e.ongoing == nil {
			continue
		}

		number := e.ongoing.number
		if x.began[number] == 0 {
			x.began[number] = x.now
		}
		if early := x.began[number] + timeout - e.ongoing.deadline; early > 0 {
			x.t.Fatalf("transaction %d will time out %d ms early", number, early)
		}
		if behind := e.age(x.now) - (e.changed - e.ongoing.started); Time(behind) > e.ageInterval() {
			x.t.Fatalf("the recorded age of transaction %d is %d ms behind", number, behind)
		}
	}
}

func (x *model) commitOne() {
	if x.committed < len(x.log) {
		x.committed++
		x.checkDurable()
	}
}

// checkDurable loads the committed records, as a coordinator would after a crash at this point.
func (x *model) checkDurable() {
	x.durable = x.load(x.t, x.log[:x.committed])
	for number := range x.durable.byNumber {
		outcome, before := x.durable.Outcome(number), x.decided[number]
		if before != 0 && outcome != before {
			x.t.Fatalf("the outcome of %d changed from %d to %d", number, before, outcome)
		}
		if before == 0 && outcome != txn.Ongoing {
			x.decided[number] = outcome
			x.checkDecision(number, outcome)
		}
	}
	for s := range x.open {
		x.checkRemembered(s)
	}
}

func (x *model) checkDecision(number txn.Number, outcome txn.Outcome) {
	if outcome != txn.Committed {
		return
	}
	x.commits++
	for _, a := range x.writers[number] {
		if !a.ended || !a.commit {
			x.t.Fatalf("transaction %d committed, but its client has not asked for that: %+v", number, a)
		}
	}
}

// checkRemembered checks that the coordinator would still send a marker for an open transaction.
func (x *model) checkRemembered(s slot) {
	e := x.durable.byNumber[s.number]
	switch {
	case e != nil && e.ongoing != nil && e.ongoing.number == s.number && e.ongoing.has(s.Participant):
		if e.lacksMarkers() {
			x.t.Fatalf("after a crash, %+v would wait for the markers of the transaction before it", s)
		}
	case e != nil && e.last != nil && e.last.number == s.number && e.last.has(s.Participant):
	default:
		x.t.Fatalf("the coordinator has forgotten the open transaction %+v", s)
	}
}

func (x *model) crash() {
	x.seen["crash"]++
	x.log, x.held, x.rewrite.active = x.log[:x.committed], nil, false
	x.checkDurable()
	x.m = x.load(x.t, x.log)
}

func (x *model) rewriteChunk() {
	r := &x.rewrite
	switch {
	case !r.active:
		r.active, r.from, r.end, r.next = true, x.committed, 0, ""
		fallthrough
	case r.end == 0:
		r.next = x.m.LiveRecords(r.next, func(one Record) bool {
			x.log = append(x.log, one)
			return x.rng.IntN(2) == 0
		})
		if r.next == "" {
			r.end = len(x.log)
		}
	case x.committed >= r.end:
		before := snapshot(x.durable)
		x.log, x.committed, r.active = x.log[r.from:], x.committed-r.from, false
		for i := range x.held {
			x.held[i].end -= r.from
		}
		if x.checkDurable(); !reflect.DeepEqual(snapshot(x.durable), before) {
			x.t.Fatalf("the rewrite changed the state from %x to %x", before, snapshot(x.durable))
		}
		x.seen["rewrite"]++
	}
}

func (x *model) sendMarker(from *Machine, d Delivery) {
	if outcome := x.decided[d.Marker.Number]; outcome == 0 || d.Marker.Commit != (outcome == txn.Committed) {
		x.t.Fatalf("marker %+v for the committed outcome %d", d.Marker, outcome)
	}
	x.markers = append(x.markers, func() {
		err := errLost
		if n := x.rng.IntN(10); n > 0 {
			s := slot{d.Participant, d.Marker.Number}
			delete(x.open, s)
			x.marked[s] = true
			if n > 1 {
				err = nil
			}
		}
		if from == x.m {
			x.m.MarkerDone(x.now, d, err)
		}
	})
}

// backup checks that no transaction is partly committed while a pause holds.
func (x *model) backup() {
	x.m.Pause(x.now, func(r Reply) {
		x.afterCommit(func() {
			commits, torn := x.commits, false
			for s := range x.open {
				torn = torn || x.decided[s.number] == txn.Committed
			}
			x.network = append(x.network, func() {
				if x.m.Resume(x.now, r.Pause) != nil {
					return
				}
				if x.seen["pause held"]++; torn || x.commits != commits {
					x.t.Fatalf("during a pause: torn = %t, %d commits", torn, x.commits-commits)
				}
			})
		})
	})
}

// send passes a client's request to the coordinator. always gets each reply, and handle only the
// one that the client waits for.
func (x *model) send(c *client, run func(batch.ProducerID, func(Reply)), always, handle func(Reply)) {
	c.request++
	c.waiting = true
	request := c.request
	var arrive func(fresh batch.ProducerID)
	arrive = func(fresh batch.ProducerID) {
		run(fresh, func(r Reply) {
			if _, ok := errors.AsType[NeedProducerID](r.Err); ok {
				x.network = append(x.network, func() { arrive(x.issue()) })
				return
			}
			x.afterCommit(func() {
				x.network = append(x.network, func() {
					if always(r); request == c.request && c.waiting {
						c.waiting = false
						x.receive(c, r, handle)
					}
				})
			})
		})
	}
	queue := &x.network
	if x.rng.IntN(12) == 0 {
		queue = &x.stalled
	}
	*queue = append(*queue, func() { arrive(NoProducerID) })
}

func (x *model) receive(c *client, r Reply, handle func(Reply)) {
	if r.Err != nil {
		x.seen[r.Err.Error()]++
	}
	switch {
	case r.Err == nil:
		handle(r)
	case errors.Is(r.Err, txn.ErrAbandonedConnection):
		c.conn = x.accept()
	case !errors.Is(r.Err, txn.ErrMarkersPending):
		if !c.ready || x.rng.IntN(2) == 0 {
			c.pair = txn.NoPair
		}
		c.ready, c.attempt = false, nil
	}
}

// act sends a client's next request. Sometimes the client gives up waiting, and on a new
// connection repeats its request or aborts.
func (x *model) act(c *client) {
	if c.waiting {
		if x.rng.IntN(5) > 0 {
			return
		}
		c.conn = x.accept()
		if a := c.attempt; a != nil && !a.ended && x.rng.IntN(4) == 0 {
			a.todo, a.commit = nil, false
		}
	}
	if c.ready && c.attempt == nil {
		c.attempt = &attempt{commit: x.rng.IntN(3) > 0}
		for _, i := range x.rng.Perm(3)[:1+x.rng.IntN(2)] {
			c.attempt.todo = append(c.attempt.todo, participant(i))
		}
	}
	switch a := c.attempt; {
	case !c.ready:
		req := txn.Init{TransactionalID: c.id, Pair: c.pair, Timeout: time.Duration(timeout) * time.Millisecond, Connection: c.conn}
		x.send(c, func(fresh batch.ProducerID, respond func(Reply)) { x.init(req, fresh, respond) },
			func(Reply) {}, func(r Reply) { x.adopt(c, r.Pair) })
	case len(a.todo) == 0:
		x.end(c, a)
	case !c.isNew && !a.added:
		req := txn.Add{TransactionalID: c.id, Pair: c.pair, Participants: a.todo[:1], Connection: c.conn}
		x.send(c, func(_ batch.ProducerID, respond func(Reply)) { x.m.Add(x.now, req, respond) },
			func(Reply) {}, func(Reply) { a.added = true })
	default:
		x.produce(c, a)
	}
}

func (x *model) adopt(c *client, pair txn.Pair) {
	if other := x.receivers[pair]; other != nil && other != c || pair.Epoch > epochMax {
		x.t.Fatalf("client %+v got the pair %+v, which %+v had", c, pair, other)
	}
	if c.pair.Epoch == epochMax && pair.Epoch == 0 {
		x.seen["overflow"]++
	}
	x.receivers[pair], c.pair, c.ready = c, pair, true
}

// produce joins for a participant, which opens the transaction unless its marker has overtaken the
// reply.
func (x *model) produce(c *client, a *attempt) {
	req := txn.Join{Writer: txn.Writer{TransactionalID: c.id, Add: c.isNew}, Pair: c.pair, Participant: a.todo[0]}
	opened := func(r Reply) bool { return r.Err == nil && !x.marked[slot{req.Participant, r.Ref.Number}] }
	x.send(c, func(_ batch.ProducerID, respond func(Reply)) { x.m.Join(x.now, req, respond) }, func(r Reply) {
		if !opened(r) {
			return
		}
		for s, id := range x.open {
			if id == req.TransactionalID && s.number != r.Ref.Number {
				x.t.Fatalf("transaction %d of %q began while %+v lacks its marker", r.Ref.Number, id, s)
			}
		}
		s := slot{req.Participant, r.Ref.Number}
		x.open[s] = req.TransactionalID
		x.checkRemembered(s)
	}, func(r Reply) {
		if !opened(r) {
			return
		}
		if a.number != 0 && a.number != r.Ref.Number || x.decided[r.Ref.Number] == txn.Committed {
			x.t.Fatalf("the client's transaction %+v is torn by %d", a, r.Ref.Number)
		}
		a.number, a.todo, a.added = r.Ref.Number, a.todo[1:], false
		x.writers[a.number] = append(x.writers[a.number], a)
	})
}

func (x *model) end(c *client, a *attempt) {
	a.ended = true
	req := txn.End{TransactionalID: c.id, Pair: c.pair, Commit: a.commit, RaiseEpoch: c.isNew, Connection: c.conn}
	x.send(c, func(fresh batch.ProducerID, respond func(Reply)) { x.m.End(x.now, req, fresh, respond) }, func(Reply) {}, func(r Reply) {
		if outcome := x.decided[a.number]; a.number != 0 && outcome == 0 || a.commit != (outcome == txn.Committed) {
			x.t.Fatalf("EndTxn of %+v succeeded, but the outcome is %d", a, outcome)
		}
		x.adopt(c, r.Pair)
		c.attempt = nil
	})
}

// finish stops the clients, and checks that every transaction ends within its timeout.
func (x *model) finish() {
	settle := func() {
		for len(x.network)+len(x.markers)+len(x.held) > 0 || x.committed < len(x.log) || x.m.Stats().Ending > 0 {
			if len(x.network)+len(x.markers)+len(x.held) == 0 {
				x.advance(backoffMin)
			}
			x.deliver(&x.network)
			x.deliver(&x.markers)
			x.commitOne()
			x.flush()
		}
	}
	for _, d := range []Time{0, WaitMax, timeout} {
		x.advance(d)
		x.flush()
		settle()
		if d == timeout && (len(x.open) > 0 || x.m.Stats().Ongoing > 0) {
			x.t.Fatalf("after the timeout: open = %v, Stats() = %+v", slices.Collect(maps.Keys(x.open)), x.m.Stats())
		}
	}
	if x.m.Deadline() != 0 || x.m.waiting != 0 || x.m.committing != 0 {
		x.t.Errorf("while idle: deadline %d, %d waiting, %d committing", x.m.Deadline(), x.m.waiting, x.m.committing)
	}
	if !reflect.DeepEqual(snapshot(x.durable), snapshot(x.m)) || x.durable.Stats() != x.m.Stats() || len(x.durable.byNumber) != len(x.m.byNumber) {
		x.t.Errorf("the log has %x and %+v, but the memory %x and %+v", snapshot(x.durable), x.durable.Stats(), snapshot(x.m), x.m.Stats())
	}
}
