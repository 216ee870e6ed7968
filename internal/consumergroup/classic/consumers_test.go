package classic

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

var seeds = flag.Int("group.seeds", testsize.Pick(10, 60), "number of random runs of TestConsumers")

// TestConsumers simulates consumers that join, sync, heartbeat, commit, leave, crash, drop
// connections and return, while coordinators fail over and the log is rewritten. Each coordinator
// replays what its predecessor committed. It checks that:
//
//   - each request gets one response, in time;
//   - a generation keeps one assignment, with one owner per partition, and is never reused;
//   - an acknowledged commit is never lost;
//   - replaying the log reproduces the state, and the state is consistent;
//   - every partition has an owner once the faults stop.
func TestConsumers(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(*seeds) {
		w := newWorld(t, seed, seen)
		for range 2000 {
			w.step()
			w.randomEvent()
		}
		for range 400 {
			w.step()
			w.quietRound()
		}
		w.checkConverged()
	}
	for _, what := range []string{
		"failover", "records lost", "log trimmed", "abandoned a request", "left", "crashed", "assigned", "committed", "kept the assignment",
		show(store.ErrFencedInstance), show(store.ErrUnknownMember), show(ErrRebalanceInProgress), show(ErrMemberIDRequired), show(store.ErrIllegalGeneration),
		show(store.ErrGroupFull),
	} {
		if seen[what] == 0 {
			t.Errorf("not covered in %d runs: %s", *seeds, what)
		}
	}
	t.Log(seen)
}

const (
	worldPartitions = 6
	worldRebalance  = 8000
	worldDelay      = 2000
)

type world struct {
	t    *testing.T
	seed uint64
	rng  *rand.Rand
	seen map[string]int
	now  store.Time

	groups   *Groups
	ids      int
	log      []store.Record // committed
	inFlight []pendingWrite
	held     []func()
	waiting  map[*request]bool

	after    string // group at which the next rewrite chunk starts
	chunks   int    // rewrite chunks in flight
	from     int    // log position at which the rewrite started, or -1
	complete bool   // all chunks are written

	consumers []*consumerProcess
	history   map[string]map[int32]*generation
	highest   map[string]int32
	offsets   map[string]int64 // newest acknowledged commit
	next      int64
}

// pendingWrite is an uncommitted write and the responses that wait for it.
type pendingWrite struct {
	records   []store.Record
	responses []func()
	chunk     bool
}

type request struct {
	by        *consumerProcess
	asked     store.Time
	responded bool
	abandoned bool
}

// generation is the assignment that consumers received in one generation.
type generation struct {
	owners [worldPartitions]string
}

// consumerProcess simulates a consumer's client library.
type consumerProcess struct {
	name, group string
	instance    *string
	running     bool
	waits       *request
	at          store.Time // time of its next action

	id         string
	generation int32
	do         string // join, sync or work
	members    []string
	owned      []int
}

func newWorld(t *testing.T, seed uint64, seen map[string]int) *world {
	w := &world{
		t: t, seed: seed, seen: seen, rng: rand.New(rand.NewPCG(seed, 1)), now: 1_000_000, from: -1, waiting: map[*request]bool{},
		history: map[string]map[int32]*generation{}, highest: map[string]int32{}, offsets: map[string]int64{},
	}
	for i := range 10 {
		c := &consumerProcess{name: fmt.Sprintf("c%d", i), group: "gh"[i%2 : i%2+1], do: "join"}
		if i >= 4 {
			instance := fmt.Sprintf("i%d", i/4) // some share an instance ID
			c.instance = &instance
		}
		w.consumers = append(w.consumers, c)
	}
	w.start()
	return w
}

func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("seed %d at %d: %s", w.seed, w.now, fmt.Sprintf(format, args...))
}

func (w *world) start() {
	w.groups = w.replay(w.log)
	w.groups.FinishReplay(w.now)
}

func (w *world) replay(log []store.Record) *Groups {
	st := store.New(store.Settings{OffsetMetadataMax: 10, OffsetsRetention: 24 * 3600_000}, func() store.Timestamp { return store.Timestamp(w.now) })
	g := New(st, Settings{SessionTimeoutMin: 1000, SessionTimeoutMax: 60_000, InitialRebalanceDelay: worldDelay, MaxSize: 3},
		func() string { w.ids++; return strconv.Itoa(w.ids) })
	for _, r := range log {
		if err := g.Replay(r); err != nil {
			w.fatalf("%v", err)
		}
	}
	return g
}

// step fires due timers and checks the invariants.
func (w *world) step() {
	if at := w.groups.Deadline(); at != 0 && at <= w.now {
		w.groups.Advance(w.now)
		if at := w.groups.Deadline(); at != 0 && at <= w.now {
			w.fatalf("timer due at %d did not fire", at)
		}
	}
	w.flush()
	if what := check(w.groups); what != "" {
		w.fatalf("%s", what)
	}
	for r := range w.waiting {
		if w.now-r.asked > worldRebalance+2*worldDelay {
			w.fatalf("%s has been waiting since %d", r.by.name, r.asked)
		}
	}
}

// randomEvent performs one random action or fault.
func (w *world) randomEvent() {
	switch n := w.rng.IntN(600); {
	case n < 200:
		w.now += store.Time(w.rng.IntN(500))
	case n < 300:
		w.commit(w.rng.IntN(len(w.inFlight)+1), true)
	case n < 302:
		w.failover()
	case n < 320:
		w.rewrite()
	case n < 335:
		w.disturb(w.consumers[w.rng.IntN(len(w.consumers))])
	default:
		w.act(w.consumers[w.rng.IntN(len(w.consumers))])
	}
	w.flush()
}

// quietRound commits everything and lets every consumer act, without faults.
func (w *world) quietRound() {
	w.now += 500
	w.commit(len(w.inFlight), true)
	for _, c := range w.consumers {
		w.act(c)
	}
	w.flush()
}

// flush submits new records together with the responses that wait for them.
func (w *world) flush() {
	if records := w.groups.TakeRecords(); len(records) > 0 {
		w.inFlight = append(w.inFlight, pendingWrite{records: records})
	}
	if len(w.inFlight) > 0 {
		last := &w.inFlight[len(w.inFlight)-1]
		last.responses = append(last.responses, w.held...)
	} else {
		for _, respond := range w.held {
			respond()
		}
	}
	w.held = nil
}

// commit commits the oldest n writes in flight.
func (w *world) commit(n int, notify bool) {
	for _, s := range w.inFlight[:n] {
		if w.log = append(w.log, s.records...); s.chunk {
			w.chunks--
		}
		for _, r := range s.records {
			if r.KeyVersion() == groupKeyVersion && r.Value == nil {
				name := string(r.Key[4:])
				delete(w.history, name)
				delete(w.highest, name)
			}
		}
		for _, respond := range s.responses {
			if notify {
				respond()
			}
		}
	}
	w.inFlight = w.inFlight[n:]
	if w.complete && w.chunks == 0 {
		w.log, w.from, w.complete = slices.Clone(w.log[w.from:]), -1, false
		w.seen["log trimmed"]++
	}
}

// rewrite writes the next chunk of a log rewrite.
func (w *world) rewrite() {
	if w.complete {
		return
	}
	if w.from < 0 {
		w.from, w.after = len(w.log), ""
	}
	var chunk []store.Record
	w.after = w.groups.LiveRecords(w.after, func(r store.Record) bool { chunk = append(chunk, r); return false })
	w.inFlight = append(w.inFlight, pendingWrite{records: chunk, chunk: true})
	w.chunks++
	w.complete = w.after == ""
}

// failover switches to a new coordinator. A random prefix of the writes in flight commits, without
// responses.
func (w *world) failover() {
	w.seen["failover"]++
	if !equalRecords(live(w.groups), live(w.replay(w.all()))) {
		w.fatalf("replayed state =\n%s\nwant\n%s", text(live(w.replay(w.all()))), text(live(w.groups)))
	}
	w.commit(w.rng.IntN(len(w.inFlight)+1), false)
	w.seen["records lost"] += len(w.inFlight)
	w.inFlight, w.held, w.from, w.chunks, w.complete = nil, nil, -1, 0, false
	clear(w.waiting)
	for _, c := range w.consumers {
		c.waits = nil
	}
	w.start()
	for _, group := range []string{"g", "h"} {
		if o := w.groups.Committed(group, []store.Partition{{Topic: "t", Index: 0}})[0].Offset; w.offsets[group] > 0 && (o == nil || o.Offset < w.offsets[group]) {
			w.fatalf("offset = %v, want at least %d", o, w.offsets[group])
		}
	}
}

func (w *world) all() []store.Record {
	all := slices.Clone(w.log)
	for _, s := range w.inFlight {
		all = append(all, s.records...)
	}
	return all
}

func text(records []store.Record) string {
	var lines []string
	for _, r := range records {
		lines = append(lines, showRecord(r))
	}
	return strings.Join(lines, "\n")
}

// ask registers a request. Call the result from the respond callback, with the consumer's reaction
// to the response.
func (w *world) ask(c *consumerProcess) func(then func()) {
	r := &request{by: c, asked: w.now}
	c.waits, w.waiting[r] = r, true
	return func(then func()) {
		if r.responded {
			w.fatalf("%s got two responses", c.name)
		}
		r.responded = true
		delete(w.waiting, r)
		w.held = append(w.held, func() {
			if !r.abandoned {
				c.waits = nil
				then()
			}
		})
	}
}

// act performs a consumer's next action.
func (w *world) act(c *consumerProcess) {
	if !c.running || c.waits != nil || w.now < c.at {
		return
	}
	me := store.Membership{Group: c.group, Member: c.id, Instance: c.instance, Generation: c.generation}
	switch c.do {
	case "join":
		w.join(c)
	case "sync":
		s := &Sync{Membership: me, Assignments: map[string][]byte{}}
		for i := range worldPartitions {
			if len(c.members) > 0 {
				to := c.members[(i+w.rng.IntN(2))%len(c.members)]
				s.Assignments[to] = append(s.Assignments[to], byte(i))
			}
		}
		respond := w.ask(c)
		w.groups.Sync(w.now, s, func(a Synced) { respond(func() { w.synced(c, a) }) })
	default:
		c.at = w.now + 1000
		respond := w.ask(c)
		if w.rng.IntN(3) > 0 {
			err := w.groups.Heartbeat(w.now, me)
			respond(func() { w.handleError(c, err) })
			return
		}
		w.next++
		next := w.next
		errs := w.groups.Commit(w.now, me, []store.Commit{{Partition: store.Partition{Topic: "t", Index: 0}, Offset: store.Offset{Offset: next}}})
		respond(func() {
			if errs[0] == nil {
				w.seen["committed"]++
				w.offsets[c.group] = max(w.offsets[c.group], next)
			}
			w.handleError(c, errs[0])
		})
	}
}

// disturb pauses, disconnects, stops or starts a consumer.
func (w *world) disturb(c *consumerProcess) {
	switch w.rng.IntN(5) {
	case 0:
		w.seen["paused"]++
		c.at = w.now + store.Time(w.rng.IntN(60_000))
	case 1:
		if c.waits != nil {
			w.seen["abandoned a request"]++
			c.waits.abandoned, c.waits = true, nil
			c.do = "join"
		}
	case 2:
		if c.running && c.waits == nil {
			w.seen["left"]++
			respond := w.ask(c)
			_, _ = w.groups.Leave(w.now, c.group, []Leaving{{Member: c.id, Instance: c.instance}})
			respond(func() {})
			c.stop()
		}
	default:
		if c.running {
			w.seen["crashed"]++
			c.stop()
			return
		}
		c.running = true
	}
}

func (c *consumerProcess) stop() {
	if c.waits != nil {
		c.waits.abandoned = true
	}
	c.running, c.waits, c.id, c.generation, c.do, c.owned = false, nil, "", -1, "join", nil
}

func (w *world) join(c *consumerProcess) {
	protocols := []Protocol{{"range", subscribing("t")}, {"sticky", subscribing("t", "u")}}
	session := store.Millis(10_000)
	if c.instance != nil {
		session = 50_000 // longer than a rebalance
	}
	respond := w.ask(c)
	w.groups.Join(w.now, &Join{
		Group: c.group, Member: c.id, Instance: c.instance, ClientID: c.name, SessionTimeout: session, RebalanceTimeout: worldRebalance,
		ProtocolType: store.ConsumerProtocolType, Protocols: protocols[:1+w.rng.IntN(2)], NeedID: w.rng.IntN(2) == 0, CanSkip: w.rng.IntN(2) == 0,
	}, func(a Joined) {
		respond(func() {
			if a.Err != nil {
				if a.Err == ErrMemberIDRequired {
					c.id = a.Member
				}
				w.handleError(c, a.Err)
				return
			}
			w.joined(c, a)
		})
	})
}

// joined checks a consumer's JoinGroup response.
func (w *world) joined(c *consumerProcess, a Joined) {
	known := w.history[c.group]
	if known == nil {
		known = map[int32]*generation{}
		w.history[c.group] = known
	}
	if known[a.Generation] == nil {
		if a.Generation <= w.highest[c.group] {
			w.fatalf("generation %d after %d", a.Generation, w.highest[c.group])
		}
		w.highest[c.group] = a.Generation
		known[a.Generation] = &generation{}
	}
	c.id, c.generation, c.do, c.members = a.Member, a.Generation, "sync", nil
	for _, m := range a.Members {
		c.members = append(c.members, m.Member)
	}
	if a.SkipAssignment {
		w.seen["kept the assignment"]++
		c.members = nil
	}
}

// synced checks a consumer's assignment.
func (w *world) synced(c *consumerProcess, a Synced) {
	if a.Err != nil {
		w.handleError(c, a.Err)
		return
	}
	w.seen["assigned"]++
	c.do, c.owned = "work", nil
	owner := c.id
	if c.instance != nil {
		owner = *c.instance
	}
	gen := w.history[c.group][c.generation]
	for _, i := range a.Assignment {
		if gen.owners[i] != "" && gen.owners[i] != owner {
			w.fatalf("partition %d of generation %d belongs to %s and %s", i, c.generation, gen.owners[i], owner)
		}
		gen.owners[i] = owner
		c.owned = append(c.owned, int(i))
	}
}

// handleError reacts to an error as a client would.
func (w *world) handleError(c *consumerProcess, err error) {
	if err == nil {
		return
	}
	w.seen[show(err)]++
	c.do, c.owned = "join", nil
	switch err {
	case store.ErrUnknownMember:
		c.id = ""
	case store.ErrFencedInstance:
		c.stop()
	case store.ErrGroupFull:
		c.id, c.at = "", w.now+5000
	case ErrRebalanceInProgress, store.ErrIllegalGeneration, ErrMemberIDRequired:
	default:
		w.fatalf("%s: %v", c.name, err)
	}
}

// checkConverged checks that all partitions are owned after a period without faults.
func (w *world) checkConverged() {
	for _, name := range []string{"g", "h"} {
		var owned []int
		running := 0
		for _, c := range w.consumers {
			if c.group == name && c.running {
				running++
				owned = append(owned, c.owned...)
			}
		}
		slices.Sort(owned)
		if running > 0 && !slices.Equal(owned, []int{0, 1, 2, 3, 4, 5}) {
			w.fatalf("%d consumers of %s own %v", running, name, owned)
		}
	}
}
