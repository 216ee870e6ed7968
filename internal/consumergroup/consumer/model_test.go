package consumer

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

var (
	modelSeeds = flag.Uint64("model.seeds", 30, "number of seeds of TestModel")
	modelSeed  = flag.Uint64("model.seed", 0, "run only this seed of TestModel")
)

// TestModel runs clients of both protocols against a coordinator that is killed at any record,
// while responses are lost, clients crash, and topics change. No partition may ever have two
// owners, a replay must equal the live state, and the group must converge once the faults stop.
func TestModel(t *testing.T) {
	seen := map[string]int{}
	if *modelSeed != 0 {
		newWorld(t, *modelSeed, seen).run()
		return
	}
	for seed := range *modelSeeds {
		newWorld(t, seed+1, seen).run()
	}
	for _, what := range []string{
		"upgrade", "downgrade", "timeout", "kill within a step", "rewrite", "task", "previous epoch", "static leave",
		"commit with an old epoch", "cooperative revocation", "converged as classic", "converged as consumer", "converged as both",
	} {
		if seen[what] == 0 {
			t.Errorf("no seed had this: %s", what)
		}
	}
	t.Log(seen)
}

// The timeouts of all clients, in milliseconds. A step takes 20 ms on average.
const (
	modelSession   = 6000
	modelRebalance = 9000
)

var modelTopics = []string{"a1", "a2", "b1"}

// world is one run of TestModel, with the single group "g".
type world struct {
	*setup
	t     *testing.T
	seed  uint64
	rng   *rand.Rand
	seen  map[string]int
	trace []string

	groups    *Groups
	confirmed bool // the coordinator has its topics
	topics    *testTopics
	tasks     []Task
	log       []store.Record
	stepEnds  map[int]bool // lengths of log between steps
	committed int          // records that survive a kill
	held      []heldResponse
	clients   []*modelClient
	faults    bool
}

// heldResponse waits until the log is committed up to a length.
type heldResponse struct {
	length  int // 0 until the step's records are taken
	client  *modelClient
	process int
	deliver func()
}

func newWorld(t *testing.T, seed uint64, seen map[string]int) *world {
	w := &world{setup: newSetup(), t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 848)), seen: seen, topics: &testTopics{}, faults: true}
	w.timing = Timing{SessionTimeout: modelSession, HeartbeatInterval: 100, AssignmentInterval: pick[store.Millis](w, 0, 300)}
	w.settings.Migration.Downgrade = w.chance(80)
	for _, name := range modelTopics {
		w.topics = w.topics.with(name, 1+w.rng.Int32N(4))
	}
	for i := range 2 + w.rng.IntN(4) {
		c := &modelClient{world: w, name: string(rune('A' + i))}
		if w.chance(35) {
			c.instance = &c.name
		}
		w.clients = append(w.clients, c)
	}
	w.kill()
	return w
}

func pick[T any](w *world, options ...T) T { return options[w.rng.IntN(len(options))] }

func (w *world) chance(percent int) bool { return w.rng.IntN(100) < percent }

func (w *world) note(format string, args ...any) {
	if *modelSeed != 0 {
		w.trace = append(w.trace, fmt.Sprintf("%6d ", w.now)+fmt.Sprintf(format, args...))
	}
}

func (w *world) fatalf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("%s\n-model.seed %d: %s", strings.Join(w.trace, "\n"), w.seed, fmt.Sprintf(format, args...))
}

func (w *world) run() {
	for range 1500 {
		w.step()
	}
	w.faults = false
	// Members that clients have abandoned must time out, possibly one rebalance after another.
	for end := w.now + 6*modelRebalance; w.unconverged() != ""; w.step() {
		if w.now > end {
			w.fatalf("no convergence: %s", w.unconverged())
		}
	}
	w.checkReplay()
	if !w.groups.IsConsumerGroup("g") {
		w.seen["converged as classic"]++
		return
	}
	if w.groups.groups["g"].classicMembers > 0 {
		w.seen["converged as both"]++
	} else {
		w.seen["converged as consumer"]++
	}
	w.commit(len(w.log))
	before := w.describe(w.groups)
	w.kill()
	for range 100 {
		w.step()
	}
	if after := w.describe(w.groups); after.Epoch != before.Epoch {
		w.fatalf("a failover caused a rebalance: %+v, then %+v", before, after)
	}
}

// step does one random thing and checks the invariants.
func (w *world) step() {
	w.now += store.Time(w.rng.IntN(41))
	if w.confirmed = w.confirmed || w.chance(5); w.confirmed {
		w.groups.SetTopics(w.topics)
	}
	switch n := w.rng.IntN(1000); {
	case n < 600:
		pick(w, w.clients...).act()
	case n < 880:
		w.commit(pick(w, len(w.log), w.committed+w.rng.IntN(len(w.log)-w.committed+1)))
	case n < 940 && len(w.tasks) > 0:
		i := w.rng.IntN(len(w.tasks))
		finish(w.groups, w.now, w.tasks[i])
		w.tasks = slices.Delete(w.tasks, i, i+1)
		w.seen["task"]++
	case n < 940 || !w.faults:
	case n < 970:
		pick(w, w.clients...).disturb()
	case n < 978:
		w.changeTopic()
	case n < 990:
		w.kill()
	case n < 995:
		w.rewrite()
	default:
		w.checkReplay()
	}
	w.take()
	w.groups.Advance(w.now)
	w.take()
	w.checkOwners()
}

// checkOwners fails if two clients own one partition.
func (w *world) checkOwners() {
	owners := map[store.Partition]string{}
	for _, c := range w.clients {
		for p := range c.owns {
			if owners[p] != "" {
				w.fatalf("%s and %s both own %v", owners[p], c.name, p)
			}
			owners[p] = c.name
		}
	}
}

// take collects the coordinator's output.
func (w *world) take() {
	if records := w.groups.TakeRecords(); len(records) > 0 {
		w.note("log: %s", showRecords(records))
		w.log = append(w.log, records...)
		if what := check(w.groups); what != "" {
			w.fatalf("%s", what)
		}
	}
	w.stepEnds[len(w.log)] = true
	for i := len(w.held) - 1; i >= 0 && w.held[i].length == 0; i-- {
		w.held[i].length = len(w.log)
	}
	w.tasks = append(w.tasks, w.groups.TakeTasks()...)
	for _, e := range w.groups.TakeEvents() {
		w.note("event: %s", showEvent(e))
		switch e.Kind {
		case store.GroupUpgraded:
			w.seen["upgrade"]++
		case store.GroupDowngraded:
			w.seen["downgrade"]++
		case store.MemberTimedOut:
			w.seen["timeout"]++
			for _, c := range w.clients {
				c.timedOut(e.Cause.Member)
			}
		}
	}
}

// commit commits the log up to a length, and delivers or loses the responses that waited for it.
func (w *world) commit(length int) {
	w.committed = length
	for len(w.held) > 0 && w.held[0].length <= length {
		h := w.held[0]
		w.held = w.held[1:]
		switch {
		case h.process != h.client.process:
		case w.faults && w.chance(10):
			h.client.disconnect()
		default:
			h.client.waiting = false
			h.deliver()
		}
	}
}

// kill replaces the coordinator. The new one has any prefix of the log that includes the committed
// records, and no topics yet.
func (w *world) kill() {
	w.committed += w.rng.IntN(len(w.log) - w.committed + 1)
	if w.committed > 0 && !w.stepEnds[w.committed] {
		w.seen["kill within a step"]++
	}
	w.note("kill, losing %d records", len(w.log)-w.committed)
	w.log, w.held, w.tasks, w.confirmed, w.stepEnds = w.log[:w.committed], nil, nil, false, map[int]bool{}
	var err error
	if w.groups, err = w.load(w.log); err != nil {
		w.fatalf("replay: %v", err)
	}
	w.groups.inlineWork = pick(w, 0, inlineWorkMax)
	for _, c := range w.clients {
		c.disconnect()
	}
}

// rewrite appends the live state, and either leaves it to a kill or commits it and trims the log
// to somewhere in the middle of the group's history.
func (w *world) rewrite() {
	from := w.rng.IntN(w.committed + 1)
	if w.log = append(w.log, live(w.groups)...); w.chance(50) {
		w.commit(len(w.log))
		w.log, w.stepEnds = w.log[from:], map[int]bool{}
		w.committed = len(w.log)
		w.seen["rewrite"]++
	}
}

func (w *world) changeTopic() {
	name := pick(w, modelTopics...)
	_, partitions := w.topics.ByName(name)
	if partitions > 5 || w.chance(40) {
		w.topics, partitions = w.topics.with(name, 0), 0
	}
	if partitions > 0 || w.chance(70) {
		w.topics = w.topics.with(name, partitions+1+w.rng.Int32N(2))
	}
	w.note("topics: %v", w.topics.byName)
}

func (w *world) describe(g *Groups) (d *Description) {
	d, _ = g.DescribeConsumer("g", w.topics)
	return d
}

// checkReplay compares the live state with the log and with a replay of it.
func (w *world) checkReplay() {
	again, err := w.load(w.log)
	switch {
	case err != nil:
		w.fatalf("replay: %v", err)
	case !sameState(w.log, live(w.groups)) || !sameState(w.log, live(again)) || again.Bytes() != w.groups.Bytes():
		w.fatalf("the log, the live state and the replay differ")
	case len(again.TakeRecords()) > 0 || check(again) != "":
		w.fatalf("the replay of a complete log wrote records or is inconsistent: %s", check(again))
	case !reflect.DeepEqual(w.describe(again), w.describe(w.groups)):
		w.fatalf("replay = %+v, want %+v", w.describe(again), w.describe(w.groups))
	case again.IsConsumerGroup("g") && again.StateBytes() != w.groups.StateBytes():
		w.fatalf("the replay takes %d bytes, want %d", again.StateBytes(), w.groups.StateBytes())
	}
}

// unconverged returns why the group has not converged, or "".
func (w *world) unconverged() string {
	wanted, running := map[store.Partition][16]byte{}, 0
	for _, c := range w.clients {
		if c.protocol == stopped {
			continue
		}
		if running++; !c.isIdle() {
			return c.name + " is busy"
		}
		for _, name := range c.subscribed() {
			id, partitions := w.topics.ByName(name)
			for index := range partitions {
				wanted[store.Partition{Topic: name, Index: index}] = id
			}
		}
	}
	for _, c := range w.clients {
		for _, p := range slices.Collect(maps.Keys(c.owns)) {
			id, ok := wanted[p]
			if !ok || !slices.Contains(c.subscribed(), p.Topic) || c.protocol == modern && c.owns[p] != id {
				return fmt.Sprintf("%s owns %v", c.name, p)
			}
			delete(wanted, p)
		}
	}
	var listed store.Listed
	for _, listed = range w.groups.List() {
	}
	if gr := w.groups.groups["g"]; gr != nil && running > 0 {
		for _, r := range gr.regexes {
			if r.resolving || r.topicsVersion != w.groups.topicsVersion {
				return "a regex is out of date"
			}
		}
		if !w.confirmed || gr.topicsVersion != w.groups.topicsVersion {
			return "the topics are not checked"
		}
	}
	if len(wanted) > 0 || listed.Members != running || running > 0 && listed.State != store.Stable {
		return fmt.Sprintf("%d clients, group %+v, no owner for %v", running, listed, wanted)
	}
	return ""
}
