package classic

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var seeds = flag.Int("group.seeds", 60, "random lives of TestConsumers")

// TestConsumers has consumers do what real ones do, through coordinators that fail: they join, sync, say that they live, commit,
// leave, fall silent, give up connections and come back. Each coordinator knows what its predecessor had committed to the log,
// which is written anew meanwhile. It is checked
//
//   - that each request is answered once, and in time;
//   - that a generation has one leader's assignment for ever, in which no partition has two owners, and none comes back;
//   - that a commit that was answered is never lost;
//   - that the log gives back the state, and that the state is sound;
//   - that in the end, when the faults are over, each partition has an owner.
func TestConsumers(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(*seeds) {
		w := newWorld(t, seed, seen)
		for range 2000 {
			w.step()
			w.disorder()
		}
		for range 400 {
			w.step()
			w.order()
		}
		w.judge()
	}
	for _, what := range []string{
		"failover", "records lost", "log trimmed", "gave up a request", "left", "fell silent", "assigned", "committed", "kept the assignment",
		show(ErrFencedInstance), show(ErrUnknownMember), show(ErrRebalanceInProgress), show(ErrMemberIDRequired), show(ErrIllegalGeneration),
		show(ErrGroupFull),
	} {
		if seen[what] == 0 {
			t.Errorf("never seen in %d lives: %s", *seeds, what)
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
	now  Time

	groups  *Groups
	ids     int
	log     []Record // committed
	way     []sent
	held    []func()
	waiting map[*request]bool

	after    string // where the next piece begins when the log is written anew
	pieces   int    // on their way
	from     int    // where in the log the first of them stands; -1: the log is not written anew
	complete bool   // all are written

	consumers []*consumerProcess
	history   map[string]map[int32]*generation
	highest   map[string]int32
	offsets   map[string]int64 // the newest commit that was answered
	next      int64
}

// sent is what waits for the log.
type sent struct {
	records []Record
	answers []func()
	piece   bool
}

type request struct {
	by       *consumerProcess
	asked    Time
	answered bool
	givenUp  bool
}

// generation is what consumers were told of one.
type generation struct {
	owners [worldPartitions]string
}

// consumerProcess is one consumer, as its client library runs it.
type consumerProcess struct {
	name, group string
	instance    *string
	running     bool
	waits       *request
	at          Time // when it does the next thing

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
			instance := fmt.Sprintf("i%d", i/4) // some are of one instance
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

func (w *world) replay(log []Record) *Groups {
	g := New(Settings{
		SessionTimeoutMin: 1000, SessionTimeoutMax: 60_000, InitialRebalanceDelay: worldDelay, MaxSize: 3, OffsetMetadataMax: 10,
		OffsetsRetention: 24 * 3600_000,
	}, func() string { w.ids++; return strconv.Itoa(w.ids) }, func() Timestamp { return Timestamp(w.now) })
	for _, r := range log {
		if err := g.Replay(r); err != nil {
			w.fatalf("%v", err)
		}
	}
	return g
}

// step does what is due, and looks whether all is right.
func (w *world) step() {
	if at := w.groups.Deadline(); at != 0 && at <= w.now {
		w.groups.Advance(w.now)
		if at := w.groups.Deadline(); at != 0 && at <= w.now {
			w.fatalf("due at %d", at)
		}
	}
	w.settle()
	if what := check(w.groups); what != "" {
		w.fatalf("%s", what)
	}
	for r := range w.waiting {
		if w.now-r.asked > worldRebalance+2*worldDelay {
			w.fatalf("%s waits since %d", r.by.name, r.asked)
		}
	}
}

// disorder has one thing happen of all that can.
func (w *world) disorder() {
	switch n := w.rng.IntN(600); {
	case n < 200:
		w.now += Time(w.rng.IntN(500))
	case n < 300:
		w.commit(w.rng.IntN(len(w.way)+1), true)
	case n < 302:
		w.failover()
	case n < 320:
		w.rewrite()
	case n < 335:
		w.disturb(w.consumers[w.rng.IntN(len(w.consumers))])
	default:
		w.act(w.consumers[w.rng.IntN(len(w.consumers))])
	}
	w.settle()
}

// order has everybody do at once what is to be done.
func (w *world) order() {
	w.now += 500
	w.commit(len(w.way), true)
	for _, c := range w.consumers {
		w.act(c)
	}
	w.settle()
}

// settle sends off the records that were made, with the answers that wait for them.
func (w *world) settle() {
	if records := w.groups.TakeRecords(); len(records) > 0 {
		w.way = append(w.way, sent{records: records})
	}
	if len(w.way) > 0 {
		last := &w.way[len(w.way)-1]
		last.answers = append(last.answers, w.held...)
	} else {
		for _, answer := range w.held {
			answer()
		}
	}
	w.held = nil
}

// commit has the oldest n of what is on its way reach the log.
func (w *world) commit(n int, told bool) {
	for _, s := range w.way[:n] {
		if w.log = append(w.log, s.records...); s.piece {
			w.pieces--
		}
		for _, r := range s.records {
			if versionOf(r.Key) == groupKeyVersion && r.Value == nil {
				name := string(r.Key[4:])
				delete(w.history, name)
				delete(w.highest, name)
			}
		}
		for _, answer := range s.answers {
			if told {
				answer()
			}
		}
	}
	w.way = w.way[n:]
	if w.complete && w.pieces == 0 {
		w.log, w.from, w.complete = slices.Clone(w.log[w.from:]), -1, false
		w.seen["log trimmed"]++
	}
}

// rewrite writes the next piece of the log anew.
func (w *world) rewrite() {
	if w.complete {
		return
	}
	if w.from < 0 {
		w.from, w.after = len(w.log), ""
	}
	var piece []Record
	w.after = w.groups.LiveRecords(w.after, func(r Record) bool { piece = append(piece, r); return false })
	w.way = append(w.way, sent{records: piece, piece: true})
	w.pieces++
	w.complete = w.after == ""
}

// failover has another coordinator take over. What was on its way is there or not, and nobody is told.
func (w *world) failover() {
	w.seen["failover"]++
	if !equalRecords(live(w.groups), live(w.replay(w.all()))) {
		w.fatalf("the log says\n%s\nand the state is\n%s", text(live(w.replay(w.all()))), text(live(w.groups)))
	}
	w.commit(w.rng.IntN(len(w.way)+1), false)
	w.seen["records lost"] += len(w.way)
	w.way, w.held, w.from, w.pieces, w.complete = nil, nil, -1, 0, false
	clear(w.waiting)
	for _, c := range w.consumers {
		c.waits = nil
	}
	w.start()
	for _, group := range []string{"g", "h"} {
		w.groups.Committed(group, []Partition{{"t", 0}}, func(all []Committed) {
			if o := all[0].Offset; w.offsets[group] > 0 && (o == nil || o.Offset < w.offsets[group]) {
				w.fatalf("offset %v, committed was %d", o, w.offsets[group])
			}
		})
	}
}

func (w *world) all() []Record {
	all := slices.Clone(w.log)
	for _, s := range w.way {
		all = append(all, s.records...)
	}
	return all
}

func text(records []Record) string {
	var lines []string
	for _, r := range records {
		lines = append(lines, showRecord(r))
	}
	return strings.Join(lines, "\n")
}

// ask notes a request. The function that it returns is to be called with what the consumer does when it has the answer.
func (w *world) ask(c *consumerProcess) func(then func()) {
	r := &request{by: c, asked: w.now}
	c.waits, w.waiting[r] = r, true
	return func(then func()) {
		if r.answered {
			w.fatalf("%s is answered twice", c.name)
		}
		r.answered = true
		delete(w.waiting, r)
		w.held = append(w.held, func() {
			if !r.givenUp {
				c.waits = nil
				then()
			}
		})
	}
}

// act has a consumer do its next thing.
func (w *world) act(c *consumerProcess) {
	if !c.running || c.waits != nil || w.now < c.at {
		return
	}
	me := Membership{Group: c.group, Member: c.id, Instance: c.instance, Generation: c.generation}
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
		answer := w.ask(c)
		w.groups.Sync(w.now, s, func(a Synced) { answer(func() { w.synced(c, a) }) })
	default:
		c.at = w.now + 1000
		answer := w.ask(c)
		if w.rng.IntN(3) > 0 {
			w.groups.Heartbeat(w.now, me, func(err error) { answer(func() { w.again(c, err) }) })
			return
		}
		w.next++
		next := w.next
		w.groups.Commit(w.now, me, []Commit{{Partition{"t", 0}, Offset{Offset: next}}}, func(errs []error) {
			answer(func() {
				if errs[0] == nil {
					w.seen["committed"]++
					w.offsets[c.group] = max(w.offsets[c.group], next)
				}
				w.again(c, errs[0])
			})
		})
	}
}

// disturb has a consumer do what consumers do at bad moments.
func (w *world) disturb(c *consumerProcess) {
	switch w.rng.IntN(5) {
	case 0:
		w.seen["paused"]++
		c.at = w.now + Time(w.rng.IntN(60_000))
	case 1:
		if c.waits != nil {
			w.seen["gave up a request"]++
			c.waits.givenUp, c.waits = true, nil
			c.do = "join"
		}
	case 2:
		if c.running && c.waits == nil {
			w.seen["left"]++
			answer := w.ask(c)
			w.groups.Leave(w.now, c.group, []Leaving{{Member: c.id, Instance: c.instance}}, func([]error, error) { answer(func() {}) })
			c.stop()
		}
	default:
		if c.running {
			w.seen["fell silent"]++
			c.stop()
			return
		}
		c.running = true
	}
}

func (c *consumerProcess) stop() {
	if c.waits != nil {
		c.waits.givenUp = true
	}
	c.running, c.waits, c.id, c.generation, c.do, c.owned = false, nil, "", -1, "join", nil
}

func (w *world) join(c *consumerProcess) {
	protocols := []Protocol{{"range", subscribing("t")}, {"sticky", subscribing("t", "u")}}
	session := Millis(10_000)
	if c.instance != nil {
		session = 50_000 // longer than a rebalance
	}
	answer := w.ask(c)
	w.groups.Join(w.now, &Join{
		Group: c.group, Member: c.id, Instance: c.instance, ClientID: c.name, SessionTimeout: session, RebalanceTimeout: worldRebalance,
		ProtocolType: consumer, Protocols: protocols[:1+w.rng.IntN(2)], NeedID: w.rng.IntN(2) == 0, CanSkip: w.rng.IntN(2) == 0,
	}, func(a Joined) {
		answer(func() {
			if a.Err != nil {
				if a.Err == ErrMemberIDRequired {
					c.id = a.Member
				}
				w.again(c, a.Err)
				return
			}
			w.joined(c, a)
		})
	})
}

// joined checks what a consumer is told of a generation.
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

// synced checks what a consumer is given.
func (w *world) synced(c *consumerProcess, a Synced) {
	if a.Err != nil {
		w.again(c, a.Err)
		return
	}
	w.seen["assigned"]++
	c.do, c.owned = "work", nil
	owner := c.id
	if c.instance != nil {
		owner = *c.instance
	}
	told := w.history[c.group][c.generation]
	for _, i := range a.Assignment {
		if told.owners[i] != "" && told.owners[i] != owner {
			w.fatalf("partition %d of generation %d belongs to %s and %s", i, c.generation, told.owners[i], owner)
		}
		told.owners[i] = owner
		c.owned = append(c.owned, int(i))
	}
}

// again has a consumer do what an error asks for.
func (w *world) again(c *consumerProcess, err error) {
	if err == nil {
		return
	}
	w.seen[show(err)]++
	c.do, c.owned = "join", nil
	switch err {
	case ErrUnknownMember:
		c.id = ""
	case ErrFencedInstance:
		c.stop()
	case ErrGroupFull:
		c.id, c.at = "", w.now+5000
	case ErrRebalanceInProgress, ErrIllegalGeneration, ErrMemberIDRequired:
	default:
		w.fatalf("%s: %v", c.name, err)
	}
}

// judge says whether all is well after a time without faults.
func (w *world) judge() {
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
