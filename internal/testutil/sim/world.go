package sim

import (
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

const (
	// livenessMax limits the time after healing until all requests have completed and every
	// partition has accepted a new batch. Evicting an earlier leader's producers from a full table
	// can take a minute.
	livenessMax = 100 * time.Second
	// quietTime is the idle time before the final checks. It includes the 10 s that a leader pauses
	// after it has given up a snapshot transfer.
	quietTime = 15 * time.Second
	// faultsMax limits the violations kept per run.
	faultsMax = 10
)

// Options configure a run.
type Options struct {
	// Trace, if not nil, receives each event as a line of text.
	Trace io.Writer
	// Change, if not nil, modifies the drawn Swarm.
	Change func(*Swarm)
}

// Result is the outcome of a run.
type Result struct {
	Seed  uint64
	Swarm *Swarm
	// Faults holds the first violations found. It is empty if the seed passed.
	Faults []string
	// Tail holds the last events as text.
	Tail []string
	// Hash covers the whole history. Every run of a seed has the same hash.
	Hash uint64
	// Steps is the number of events, and Virtual the virtual time they took.
	Steps   int
	Virtual time.Duration
	// Counts holds how often each situation occurred. A run in which nothing happens proves
	// nothing.
	Counts map[string]int
}

// world is the state of one run.
type world struct {
	seed   uint64
	rng    *rand.Rand
	swarm  *Swarm
	trace  *trace
	logger *slog.Logger

	now       time.Duration
	seq       uint64
	events    queue
	skipped   time.Duration // time skipped by leaps and rests
	healed    bool
	closing   bool          // clients start no more requests
	resting   bool          // clients start no requests for a while
	lullEnd   time.Duration // clients start no requests until then
	processes uint64        // started so far
	// interruptDue aims a fault at the next step that leaves a file partly freed.
	interruptDue bool

	nodes         []*node
	net           *network
	partitions    []*groupSpec
	metadataGroup *metadataModel
	groups        []*groupSpec // the metadata group, then the partitions
	clients       []*producer
	calls         *calls
	passes        []*pass             // all that have begun
	leaving       int32               // the node that may be decommissioned, or 0
	keySettings   []keyrules.Settings // by revision
	topic         topicState
	txns          txnState
	shares        shareState
	faults        []string
	counts        map[string]int
}

// groupSpec describes one Raft group.
type groupSpec struct {
	group       raftid.Group
	nodes       []uint32         // nodes that may have a replica, ascending
	initial     []raftid.Replica // voters of the initial snapshot
	history     *history.History
	ledger      *ledger
	corruptNode uint32 // node whose replica has a corrupt byte that is never repaired, or 0
	rules       uint16 // rules version set by the log's first entry, or 0
	added       uint64 // revision of world.keySettings that adds the partition to its topic

	deaf uint32 // node whose messages of this Raft group are lost in both directions, or 0
	// stopped is the membership index of each replica at its last clean stop.
	stopped map[raftid.Replica]raftid.Index
	rot     map[raftid.Replica]*flaw // corruption that is to be repaired
	rotted  map[raftid.Replica]bool  // the replicas that were ever corrupt
	stored  map[raftid.Replica]extent
	// active are the replicas that have sent a message or led, and so must not be created again.
	active  map[raftid.Replica]bool
	placed  metadata.Placement // as checkPlacement last saw it
	checked int                // last of ledger.configurations that checkMembership has seen
}

func (p *groupSpec) on(node uint32) bool { return slices.Contains(p.nodes, node) }

// Run runs a seed. It must be called in a testing/synctest bubble, with a deterministic
// crypto/rand.
func Run(seed uint64, o Options) *Result {
	w := newWorld(seed, o)
	w.guard(w.run)
	r := &Result{
		Seed: seed, Swarm: w.swarm, Faults: w.faults, Tail: w.trace.tail(), Hash: w.trace.sum.Sum64(),
		Steps: w.trace.steps, Virtual: w.now, Counts: w.counts,
	}
	for _, p := range w.partitions {
		w.counts["terms"] += len(p.ledger.leaders)
		w.counts["records"] += int(p.ledger.high)
		w.counts[expiryTruncated] += p.ledger.truncatedExpiries
		w.counts[producersExpired] += p.ledger.machine.(*table).expired
	}
	for _, n := range w.nodes {
		if n.process != nil {
			n.process.end()
		}
	}
	for _, p := range w.passes {
		p.stop()
	}
	w.calls.settle()
	return r
}

func newWorld(seed uint64, o Options) *world {
	w := &world{seed: seed, rng: rand.New(rand.NewPCG(seed, 6)), trace: newTrace(o.Trace), counts: map[string]int{}}
	w.logger = newLogger(w)
	w.calls = &calls{world: w}
	w.swarm = draw(w.rng, seed)
	if o.Change != nil {
		o.Change(w.swarm)
	}
	w.keySettings = []keyrules.Settings{w.swarm.Settings.Keys}
	for id := range uint32(w.swarm.Nodes) {
		n := &node{world: w, id: id + 1, boot: 1, clock: clock{world: w}}
		n.volume = n.addVolume()
		n.disk, n.volume.admitted = n.volume.files, metadata.FirstIncarnation
		w.nodes = append(w.nodes, n)
	}
	w.net, w.txns.model = newNetwork(w), newTxnModel(w)
	w.metadataGroup = newMetadata(w)
	w.groups = []*groupSpec{w.metadataGroup.groupSpec}
	for g := range w.swarm.Partitions {
		p := &groupSpec{group: raftid.Group(g + 1), history: history.New(), ledger: newLedger(newTable(w.swarm))}
		if p.ledger.decoded = w.compacting() || w.deduplicating() || w.transacting(); w.deduplicating() {
			p.ledger.keys = newKeyModel(w, p)
		}
		if w.transacting() {
			p.ledger.spec, p.ledger.transactions = p, w.txns.model
		}
		if w.queueing() {
			p.ledger.shares.world, p.ledger.shares.ledger = w, p.ledger
		}
		for _, at := range w.rng.Perm(len(w.nodes))[:w.swarm.Replicas] {
			p.nodes = append(p.nodes, uint32(at+1))
		}
		slices.Sort(p.nodes)
		if g == w.swarm.Partitions-1 {
			p.rules = w.swarm.Rules
		}
		w.partitions, w.groups = append(w.partitions, p), append(w.groups, p)
		w.addClients(p)
	}
	if w.moving() {
		w.found()
	}
	for _, spec := range w.groups {
		spec.begin()
	}
	return w
}

// begin sets up the model of a Raft group. Unless it has initial voters, they are on all its nodes.
func (p *groupSpec) begin() {
	p.rotted = map[raftid.Replica]bool{}
	p.rot, p.stored, p.active = map[raftid.Replica]*flaw{}, map[raftid.Replica]extent{}, map[raftid.Replica]bool{}
	p.stopped = map[raftid.Replica]raftid.Index{}
	if p.initial == nil {
		for _, node := range p.nodes {
			p.initial = append(p.initial, firstReplica(node))
		}
	}
	first := configuration{index: 1}
	for _, id := range p.initial {
		first.Voters = append(first.Voters, uint64(id))
	}
	p.ledger.configurations = []configuration{first}
}

func (w *world) node(id uint32) *node {
	if id < 1 || int(id) > len(w.nodes) {
		return nil
	}
	return w.nodes[id-1]
}

// fault draws whether a network fault happens. None does after healing.
func (w *world) fault(perMille int) bool { return !w.healed && w.chance(perMille) }

// fail records a violation. The run ends after the current event.
func (w *world) fail(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.trace.add(w.now, "VIOLATION: %s", text)
	if len(w.faults) < faultsMax {
		w.faults = append(w.faults, text)
	}
}

func (w *world) failed() bool { return len(w.faults) > 0 }

// guard turns a panic in the product into a violation.
func (w *world) guard(run func()) {
	defer func() {
		if r := recover(); r != nil {
			w.fail("panic: %v\n%s", r, debug.Stack())
		}
	}()
	run()
}

// run runs both phases.
func (w *world) run() {
	for _, n := range w.nodes {
		n.restart()
	}
	w.plan()
	if w.moving() {
		w.operate()
	}
	never := func() bool { return false }
	for w.now < w.swarm.Safety+w.skipped && !w.failed() {
		w.runUntil(w.swarm.Safety+w.skipped, never)
	}
	if w.failed() {
		return
	}
	w.heal()
	w.checkLiveness()
}

// checkLiveness runs the liveness phase and the final checks.
func (w *world) checkLiveness() {
	end := w.now + livenessMax
	w.closing = true
	if !w.runUntil(end, w.idle) {
		w.stuck("requests from before healing did not complete")
		return
	}
	for _, c := range w.clients {
		c.probe()
	}
	if !w.runUntil(end, w.idle) {
		w.stuck("a new batch got no response")
		return
	}
	for _, p := range w.partitions {
		if m := w.replica(p, p.corruptNode); m != nil {
			w.reread(m)
		}
	}
	drillStart := w.now
	if w.transacting() {
		w.settleTransactions()
	}
	if w.moving() && !w.awaitSettled() {
		return
	}
	if w.moving() && w.swarm.Rot > 0 {
		w.rotAllCopies(w.partitions[w.rng.IntN(len(w.partitions))])
	}
	if w.sharingKeys() {
		w.drillTopic()
	} else {
		w.drill()
	}
	if w.failed() {
		return
	}
	end += w.now - drillStart
	if !w.moveLeadersOffCorrupt(end) {
		w.stuck("leadership did not move off a corrupt replica")
		return
	}
	if w.queueing() {
		w.drainShares()
	}
	if w.compacting() {
		w.settleCompaction()
	}
	w.runUntil(w.now+quietTime, func() bool { return false })
	w.checkFinalState()
}

// moveLeadersOffCorrupt makes an intact replica, which can read the whole log, the leader of each
// partition.
func (w *world) moveLeadersOffCorrupt(end time.Duration) bool {
	led := func() bool {
		for _, p := range w.partitions {
			if m := w.leader(p); !p.newer() && (m == nil || m.process.node.id == p.corruptNode) {
				return false
			}
		}
		return true
	}
	for !led() {
		if w.now >= end || w.failed() {
			return false
		}
		for _, p := range w.partitions {
			if m := w.leader(p); m != nil && m.process.node.id == p.corruptNode {
				w.transferTo(p, p.nodes[w.rng.IntN(len(p.nodes))])
			}
		}
		w.runUntil(w.now+time.Second, led)
	}
	return true
}

// stuck fails the run with a liveness violation and traces every replica's status.
func (w *world) stuck(what string) {
	if w.failed() {
		return
	}
	for _, p := range w.groups {
		for _, id := range p.nodes {
			if m := w.replica(p, id); m != nil {
				w.trace.note(w.now, "replica %x of group %d: %+v, members %x, log %+v, %d waiting",
					m.id, p.group, m.watched.status, m.raft.Membership(), p.stored[m.id], m.process.waiting)
			}
		}
	}
	w.fail("%s in time", what)
}

// idle reports whether no client is waiting.
func (w *world) idle() bool {
	for _, c := range w.clients {
		if len(c.unacked) > 0 && !c.spec.newer() {
			return false
		}
	}
	return len(w.calls.waiting) == 0 && !slices.ContainsFunc(w.txns.clients, func(c *txnClient) bool { return c.busy })
}
