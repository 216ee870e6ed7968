package partition

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// cluster is three in-memory replicas of one partition. The test steps them, so a run depends only
// on its seed.
type cluster struct {
	t         *testing.T
	rng       *rand.Rand
	clock     *replicatest.Clock
	minInSync int
	lagMax    time.Duration
	rules     uint16 // of the initial snapshot; 0 for the newest
	expired   uint32 // producer ID blocks below it may have expired
	founders  int    // the first nodes, which are the initial voters; 0 means 3
	sleeps    bool   // each node has a Scheduler, so an idle Raft group sleeps
	nodes     []*clusterNode
	net       []packet
	cut       map[[2]int]bool   // directed links that drop all messages
	loss      int               // percentage of messages that are lost or duplicated
	lose      func(packet) bool // selects messages to drop; may be nil
	late      time.Duration     // maximum message delay
	delay     time.Duration     // of every message, on top of late
	events    []event           // timers
	open      []*pending
	// wrap, if not nil, wraps the file system of each log. budget is the CatchUpBudget of node 1.
	wrap   func(*clusterNode, vfs.FS) vfs.FS
	budget *raftgroup.CatchUpBudget
	// newBudget, if not nil, gives each node a CatchUpBudget instead.
	newBudget func() *raftgroup.CatchUpBudget
	throttle  func(node uint32) raftgroup.Throttle
	// configure, if not nil, changes the settings that a node starts with.
	configure func(*Settings)
}

type packet struct {
	from, to int
	at       time.Time
	m        *pb.Message
}

type event struct {
	at time.Time
	do func()
}

// clusterNode is one node of a cluster, and the Host of its replica.
type clusterNode struct {
	*testHost
	c        *cluster
	n        int // node ID, from 1
	disks    int // how often the disk was replaced
	fs       *memfs.FS
	state    *statefile.File
	flushers *raftlog.Flushers
	log      *raftlog.Log
	p        *Replica
	step     func() bool
	jobs     []func()
	// keyJobs holds the waiting job of each kind, which does not run while the kind is held.
	keyJobs     [KeyMerge + 1]func()
	keyJobsHeld [KeyMerge + 1]bool
	// frozen stalls the disk; stopped stops the process.
	frozen, stopped bool
	led             []raftgroup.Leadership
	budget          *raftgroup.CatchUpBudget
	backlog         *raftgroup.BacklogBudget
	scheduler       *raftgroup.Scheduler // nil unless cluster.sleeps
}

func replicaOf(n int) seglog.ReplicaID { return seglog.ReplicaID(n)<<32 | 1 }

func (n *clusterNode) id() seglog.ReplicaID { return replicaOf(n.n) + seglog.ReplicaID(n.disks) }

func newCluster(t *testing.T, seed uint64, change func(*cluster)) *cluster {
	t.Helper()
	c := &cluster{t: t, rng: rand.New(rand.NewPCG(seed, 6)), clock: replicatest.NewClock(), cut: map[[2]int]bool{}}
	if change != nil {
		change(c)
	}
	for n := 1; n <= 3; n++ {
		node := &clusterNode{testHost: &testHost{}, c: c, n: n, fs: memfs.New()}
		c.nodes = append(c.nodes, node)
		node.start()
	}
	t.Cleanup(func() {
		if !t.Failed() {
			c.settle()
			c.close()
		}
	})
	return c
}

// start opens the node's files, creating them if needed, and its replica.
func (n *clusterNode) start() {
	t := n.c.t
	t.Helper()
	must(t, n.fs.MkdirAll("data/groups"))
	state, _, err := statefile.Open(n.fs, "data", [16]byte{1})
	if errors.Is(err, statefile.ErrNotExist) {
		state, err = statefile.Create(n.fs, "data", statefile.NodeIdentity{Cluster: testIdentity.Cluster, Node: uint32(n.n)}, [16]byte{1})
	}
	must(t, err)
	identity := testIdentity
	identity.Replica = n.id()
	cfg := raftlog.Config{FS: n.fs, Dir: "data/groups/7", Identity: identity, State: state, SameBoot: true, SegmentBytes: segmentBytes}
	if n.c.wrap != nil {
		cfg.FS = n.c.wrap(n, n.fs)
	}
	if _, exists := state.Group(testGroup); !exists {
		base := snapshot.Snapshot{Body: dedupe.New(cmp.Or(n.c.rules, dedupe.Rules2), n.c.expired).AppendTo(nil)}
		base.Cluster, base.Group, base.Index, base.Term = identity.Cluster, testGroup, 1, 1
		for v := 1; v <= cmp.Or(n.c.founders, 3); v++ {
			base.Members.Voters = append(base.Members.Voters, uint64(replicaOf(v)))
		}
		must(t, raftlog.CreateGroup(cfg, base))
	}
	n.state = state
	n.log, _, err = raftlog.OpenGroup(cfg)
	must(t, err)
	must(t, state.FinishRecovery())
	n.flushers = raftlog.NewFlushers(0, state, raftlog.Events{Fatal: func(err error) { t.Errorf("node %d: fatal: %v", n.n, err) }, Full: func(error) {}})
	settings := testSettings()
	settings.LagMax, settings.MinInSync = n.c.lagMax, n.c.minInSync
	if n.c.configure != nil {
		n.c.configure(settings)
	}
	clear(n.keyJobs[:])
	if n.c.newBudget != nil {
		n.budget = n.c.newBudget()
	} else if n.n == 1 {
		n.budget = n.c.budget
	}
	if n.c.sleeps {
		n.scheduler = &raftgroup.Scheduler{}
	}
	n.backlog = &raftgroup.BacklogBudget{Limit: 1 << 30}
	n.p, err = Open(n.id(), raftgroup.Config{
		Log: n.log, Flushers: n.flushers, Clock: n.c.clock, Logger: quiet(), Peers: n, CatchUp: n.budget, Throttle: n.c.throttle,
		Preferred: n.n == 1, After: n.c.after, Scheduler: n.scheduler, Stepped: func(step func() bool) { n.step = step },
		Backlog: n.backlog,
	}, n, settings)
	must(t, err)
	n.stopped = false
}

func (c *cluster) after(d time.Duration, f func()) {
	c.events = append(c.events, event{c.clock.Now().Add(d), f})
}

// Send implements raftgroup.Peers.
func (n *clusterNode) Send(_ seglog.GroupID, messages []*pb.Message) {
	for _, m := range messages {
		copies := 1
		if n.c.rng.IntN(100) < n.c.loss {
			copies = 2 * n.c.rng.IntN(2)
		}
		to := int(m.GetTo() >> 32)
		if copies == 0 || n.c.cut[[2]int{n.n, to}] {
			copies = 0
			if m.GetType() == pb.MsgSnap {
				n.p.ReportSnapshot(seglog.ReplicaID(m.GetTo()), false)
			}
		}
		for range copies {
			at := n.c.clock.Now().Add(n.c.delay)
			if n.c.late > 0 {
				at = at.Add(time.Duration(n.c.rng.Int64N(int64(n.c.late))))
			}
			n.c.net = append(n.c.net, packet{n.n, to, at, proto.Clone(m).(*pb.Message)})
		}
	}
}

// Background implements Host.
func (n *clusterNode) Background(job func()) { n.jobs = append(n.jobs, job) }

// LeadershipChanged implements Host.
func (n *clusterNode) LeadershipChanged(l raftgroup.Leadership) { n.led = append(n.led, l) }

// deliver delivers the messages that are due.
func (c *cluster) deliver() (some bool) {
	now := c.clock.Now()
	var rest, due []packet
	for _, p := range c.net {
		if p.at.After(now) {
			rest = append(rest, p)
		} else {
			due = append(due, p)
		}
	}
	c.net = rest
	slices.SortStableFunc(due, func(a, b packet) int { return a.at.Compare(b.at) })
	for _, p := range due {
		lost := c.lose != nil && c.lose(p) || c.cut[[2]int{p.from, p.to}] || c.nodes[p.to-1].stopped
		if !lost {
			c.nodes[p.to-1].p.Receive(p.m)
		}
		if from := c.nodes[p.from-1]; p.m.GetType() == pb.MsgSnap && !from.stopped {
			from.p.ReportSnapshot(seglog.ReplicaID(p.m.GetTo()), !lost)
		}
	}
	return len(due) > 0
}

// run runs the cluster until nothing more can happen without time passing.
func (c *cluster) run() {
	for turns := 0; ; turns++ {
		if turns > 2_000 {
			for _, p := range c.net {
				c.t.Logf("%d to %d: %v", p.from, p.to, p.m)
			}
			c.t.Fatal("cluster does not become idle")
		}
		some := c.deliver()
		for _, n := range c.nodes {
			if n.stopped {
				continue
			}
			some = n.step() || some
			if !n.frozen && !n.stopped { // a fault may have struck in the turn
				some = n.flushers.Step() || some
			}
			some = n.runKeyJobs() || some
			jobs := n.jobs
			n.jobs = nil
			for _, job := range jobs {
				job()
				some = true
			}
		}
		if !some {
			return
		}
	}
}

// advance advances the clock by d, with a tick every 100 ms.
func (c *cluster) advance(d time.Duration) {
	for ; d > 0; d -= 10 * time.Millisecond {
		c.clock.Advance(10 * time.Millisecond)
		now := c.clock.Now()
		for i := 0; i < len(c.events); i++ {
			if e := c.events[i]; !e.at.After(now) {
				c.events = slices.Delete(c.events, i, i+1)
				i--
				e.do()
			}
		}
		if d%(100*time.Millisecond) == 0 {
			for _, n := range c.nodes {
				if !n.stopped {
					n.tick()
				}
			}
		}
		c.run()
	}
}

func (n *clusterNode) tick() {
	n.flushers.Tick()
	if n.scheduler == nil {
		n.p.Tick()
		return
	}
	var live []raftgroup.LivePeer
	for _, o := range n.c.nodes {
		if o != n && !o.stopped && !n.c.cut[[2]int{n.n, o.n}] && !n.c.cut[[2]int{o.n, n.n}] {
			live = append(live, raftgroup.LivePeer{Node: uint32(o.n)})
		}
	}
	n.scheduler.Tick(live, 0)
}

// until advances the clock until so returns true.
func (c *cluster) until(what string, so func() bool) {
	c.t.Helper()
	c.run()
	for range 600 {
		if so() {
			return
		}
		c.advance(100 * time.Millisecond)
	}
	for _, n := range c.nodes {
		if n.p != nil {
			c.t.Logf("node %d: stopped %v, %+v, %+v, %x", n.n, n.stopped, n.p.Status(), n.p.sm.raft.TestHooks().Raft().BasicStatus(), n.p.Membership())
		}
	}
	c.t.Fatalf("timed out after a minute of virtual time waiting for: %s", what)
}

// leader waits for a ready leader, ignoring the nodes in without.
func (c *cluster) leader(without ...int) *clusterNode {
	c.t.Helper()
	var leader *clusterNode
	c.until("a leader", func() bool {
		leader = nil
		for _, n := range c.nodes {
			if !n.stopped && !slices.Contains(without, n.n) && n.p.Status().Ready {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// others returns the two nodes other than n.
func (c *cluster) others(n *clusterNode) (a, b *clusterNode) {
	rest := slices.DeleteFunc(slices.Clone(c.nodes), func(o *clusterNode) bool { return o == n })
	return rest[0], rest[1]
}

// isolate partitions a node from the others, or reconnects it.
func (c *cluster) isolate(n *clusterNode, off bool) {
	for _, o := range c.nodes {
		c.cut[[2]int{n.n, o.n}], c.cut[[2]int{o.n, n.n}] = off, off
	}
}

// submit submits a copy of b.
func (n *clusterNode) submit(b []byte, acks int16) *pending {
	n.c.t.Helper()
	return n.submitWithin(0, b, acks)
}

// submitWithin is submit for a batch that is fenced to one term.
func (n *clusterNode) submitWithin(term batch.Term, b []byte, acks int16) *pending {
	n.c.t.Helper()
	mine := bytes.Clone(b)
	h, fault := batch.CheckProduce(mine)
	if fault != batch.FaultNone {
		n.c.t.Fatalf("invalid test batch: %v", fault)
	}
	p := newPending()
	p.batch, p.size = mine, len(mine)
	must(n.c.t, n.p.Submit(&Submission{Batch: mine, Header: h, Acks: acks, Term: term, Done: p}))
	n.c.open = append(n.c.open, p)
	return p
}

// ended reports whether the response has arrived.
func (p *pending) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// produce submits a batch with acks=all and waits for the response.
func (n *clusterNode) produce(b []byte) Ack {
	n.c.t.Helper()
	p := n.submit(b, -1)
	n.c.until("a response", p.ended)
	return p.ack
}

func (n *clusterNode) stored(b []byte) batch.Offset {
	n.c.t.Helper()
	a := n.produce(b)
	if a.Err != nil {
		n.c.t.Fatalf("node %d: %v, decision %+v", n.n, a.Err, a.Decision)
	}
	return a.Base
}

// kill ends the node's process; written data survives. With notify, the other nodes notice
// immediately.
func (n *clusterNode) kill(notify bool) {
	n.stopped = true
	n.fs = n.fs.KillClone()
	n.c.net = slices.DeleteFunc(n.c.net, func(p packet) bool { return p.from == n.n })
	if notify {
		for _, o := range n.c.nodes {
			if !o.stopped {
				o.p.ReportNodeDown(uint32(n.n))
			}
		}
	}
}

// settle heals the cluster, waits until all replicas have caught up, and compares their logs and
// producer state. Every submission must have a response, and no bytes may be held.
func (c *cluster) settle() {
	c.loss, c.late, c.delay = 0, 0, 0
	clear(c.cut)
	c.lose = nil
	for _, n := range c.nodes {
		n.frozen = false
		clear(n.keyJobsHeld[:])
		n.full.Store(false)
		if n.stopped {
			n.start()
		}
	}
	l := c.leader()
	last := batchOf(999, 0, 0, 1, record.Append(nil, 0, []byte("last"), []byte("the last")))
	for tries := 0; l.produce(last).Err != nil; tries++ {
		if tries > 20 {
			c.t.Fatal("healed cluster stores nothing")
		}
		c.advance(time.Second)
		l = c.leader()
	}
	c.until("all replicas to catch up", func() bool {
		for _, n := range c.nodes {
			if n.p.sm.raft.Applied() != l.p.sm.raft.Applied() {
				return false
			}
		}
		return true
	})
	for _, n := range c.nodes {
		if !bytes.Equal(n.p.sm.table.AppendTo(nil), l.p.sm.table.AppendTo(nil)) || n.p.sm.highWatermark != l.p.sm.highWatermark {
			c.t.Errorf("nodes %d and %d have different state", n.n, l.n)
		}
	}
	c.compareKeys(l)
	c.compareLogs()
	for i, p := range c.open {
		if !p.ended() && !p.dead {
			c.t.Errorf("submission %d has no response", i)
		}
	}
	for _, n := range c.nodes {
		if n.p.loop.TestHooks().HeldBytes() != 0 || !n.p.sm.flight.empty() || len(n.p.sm.waitingRetries) > 0 || len(n.p.sm.rejections) > 0 || n.p.loop.TestHooks().Waiting() > 0 {
			c.t.Errorf("node %d still has pending work and holds %d bytes", n.n, n.p.loop.TestHooks().HeldBytes())
		}
		if len(n.corruptions()) > 0 {
			c.t.Errorf("node %d: %v", n.n, n.corruptions())
		}
	}
}

func (c *cluster) close() {
	for _, n := range c.nodes {
		for n.flushers.Step() {
		}
		must(c.t, n.p.Close())
		if held := n.backlog.Held(); held != 0 {
			c.t.Errorf("node %d: backlog after Close = %d bytes, want 0", n.n, held)
		}
		n.flushers.Close()
		must(c.t, n.state.Close())
	}
}

// compareLogs compares the entries that all replicas hold.
func (c *cluster) compareLogs() {
	first, last := seglog.Index(0), seglog.Index(1<<60)
	for _, n := range c.nodes {
		first, last = max(first, n.log.Segments().FirstIndex()), min(last, n.log.Segments().LastIndex())
	}
	for i := first; i <= last; i++ {
		var all []string
		for _, n := range c.nodes {
			e, err := n.log.Segments().Entry(i)
			must(c.t, err)
			all = append(all, fmt.Sprintf("%d %d %x", e.Kind, e.Term, e.Data))
		}
		if all[0] != all[1] || all[0] != all[2] {
			c.t.Fatalf("entry %d differs: %.80q", i, all)
		}
	}
}
