// Package steptest runs the replicas of one Raft group on in-memory disks, a fake network and a
// virtual clock. The test steps them all from its own goroutine.
//
// The package imports no state machine, so that a state machine's internal tests can use it. They
// open their replicas in the function that they pass to Cluster.AddNode. Before that, they set
// Cluster.InitialState if their state machine cannot start from an empty snapshot.
package steptest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// Cluster is the nodes of one Raft group. A test may change its fields between any two calls.
type Cluster struct {
	T     *testing.T
	Rand  *rand.Rand
	Clock *replicatest.Clock

	// These take effect when a node starts.
	Founders     int    // the number of initial voters, which are the first nodes
	InitialState []byte // the body of the first snapshot
	SegmentBytes int64
	// Wrap, if not nil, wraps the file system of each log.
	Wrap func(node int, fs vfs.FS) vfs.FS

	Net   []Packet          // the messages in flight
	Cut   map[[2]int]bool   // directed links that drop all messages
	Loss  int               // percentage of messages that are lost or duplicated
	Lose  func(Packet) bool // selects messages to drop; may be nil
	Delay time.Duration     // of every message
	Late  time.Duration     // maximum random delay on top of Delay

	nodes  []*Node
	timers []timer
}

type timer struct {
	at time.Time
	do func()
}

// heartbeatInterval is the time between a leader's heartbeats.
const heartbeatInterval = 200 * time.Millisecond

// New returns a cluster that expects three founders and has no nodes yet. The seed also decides
// Raft's election timeouts, so t must not be a parallel test.
func New(t *testing.T, seed uint64) *Cluster {
	cryptotest.SetGlobalRandom(t, seed)
	return &Cluster{
		T:            t,
		Rand:         rand.New(rand.NewPCG(seed, 6)),
		Clock:        replicatest.NewClock(),
		Founders:     3,
		SegmentBytes: 64 << 10,
		Cut:          map[[2]int]bool{},
	}
}

// After calls f once Advance has moved the clock by d.
func (c *Cluster) After(d time.Duration, f func()) {
	c.timers = append(c.timers, timer{at: c.Clock.Now().Add(d), do: f})
}

// Run runs the cluster until nothing more can happen without time passing.
func (c *Cluster) Run() {
	for range 2_000 {
		some := c.Deliver()
		for _, n := range c.nodes {
			if !n.Stopped {
				some = n.work() || some
			}
		}
		if !some {
			return
		}
	}

	for _, p := range c.Net {
		c.T.Logf("%d to %d: %v", p.From, p.To, p.Message)
	}
	c.T.Fatal("cluster does not become idle")
}

// Advance runs the cluster for d in steps of 10 ms. The nodes tick whenever a multiple of 100 ms
// is left, so a shorter d has no tick.
func (c *Cluster) Advance(d time.Duration) {
	for ; d > 0; d -= 10 * time.Millisecond {
		c.Clock.Advance(10 * time.Millisecond)
		c.fireTimers()
		if d%(100*time.Millisecond) == 0 {
			c.Tick()
		}
		c.Run()
	}
}

// Skip lets d pass with only a second of ticks.
func (c *Cluster) Skip(d time.Duration) {
	c.Clock.Advance(d - time.Second)
	c.Advance(time.Second)
}

func (c *Cluster) fireTimers() {
	now := c.Clock.Now()
	for i := 0; i < len(c.timers); i++ {
		if t := c.timers[i]; !t.at.After(now) {
			c.timers = slices.Delete(c.timers, i, i+1)
			i--
			t.do()
		}
	}
}

// Tick queues a tick on every running node.
func (c *Cluster) Tick() {
	for _, n := range c.nodes {
		if !n.Stopped {
			n.tick()
		}
	}
}

// Until advances the clock until so returns true. It fails the test after a minute of virtual time.
func (c *Cluster) Until(what string, so func() bool) {
	c.T.Helper()
	c.Run()
	for range 600 {
		if so() {
			return
		}
		c.Advance(100 * time.Millisecond)
	}

	for _, n := range c.nodes {
		if n.replica != nil {
			c.T.Logf("node %d: stopped %v, applied %d of %d entries, %+v, %x", n.ID, n.Stopped,
				n.Log.AppliedIndex(), n.Log.Segments().LastIndex(), n.replica.Leadership(), n.replica.Membership())
		}
	}
	c.T.Fatalf("timed out after a minute of virtual time waiting for: %s", what)
}

// AwaitLeader waits for a ready leader that is none of the nodes in without, and returns its ID.
func (c *Cluster) AwaitLeader(without ...int) (id int) {
	c.T.Helper()
	c.Until("a leader", func() bool {
		for _, n := range c.nodes {
			if !n.Stopped && !slices.Contains(without, n.ID) && n.replica.Leadership().Ready {
				id = n.ID
			}
		}
		return id > 0
	})
	return id
}

// Heal ends all faults of the network and the disks, and starts the stopped nodes.
func (c *Cluster) Heal() {
	clear(c.Cut)
	c.Loss = 0
	c.Lose = nil
	c.Delay = 0
	c.Late = 0

	for _, n := range c.nodes {
		n.Frozen = false
		if n.Stopped {
			n.Start()
		}
	}
}

// Converge calls store with the leader's ID until it has stored an entry. It then waits until all
// replicas have applied that entry, and compares their logs.
func (c *Cluster) Converge(store func(leader int) error) {
	c.T.Helper()
	for tries := 0; store(c.AwaitLeader()) != nil; tries++ {
		if tries > 20 {
			c.T.Fatal("healed cluster stores nothing")
		}
		c.Advance(time.Second)
	}

	// A leader that waits for the response to a lost heartbeat can commit entries all the same, and
	// asks again only with its next heartbeat.
	c.Advance(heartbeatInterval)

	c.Until("all replicas to catch up", func() bool {
		applied := c.nodes[0].Log.AppliedIndex()
		return !slices.ContainsFunc(c.nodes, func(n *Node) bool { return n.Log.AppliedIndex() != applied })
	})
	c.compareLogs()
}

// compareLogs compares the entries that all replicas hold.
func (c *Cluster) compareLogs() {
	first, last := raftid.Index(0), raftgroup.MaxIndex
	for _, n := range c.nodes {
		first = max(first, n.Log.Segments().FirstIndex())
		last = min(last, n.Log.Segments().LastIndex())
	}

	for i := first; i <= last; i++ {
		var all []string
		for _, n := range c.nodes {
			e, err := n.Log.Segments().Entry(i)
			c.must(err)
			all = append(all, fmt.Sprintf("%d %d %s", e.Kind, e.Term, e.Data))
		}
		if slices.Min(all) != slices.Max(all) {
			c.T.Fatalf("entry %d differs: %.80q", i, all)
		}
	}
}

// Close shuts down the running nodes.
func (c *Cluster) Close() {
	for _, n := range c.nodes {
		if n.Stopped {
			continue
		}

		for n.Flushers.Step() {
		}
		c.must(n.replica.Close())
		if held := n.Backlog.Held(); held != 0 {
			c.T.Errorf("node %d: backlog after Close = %d bytes, want 0", n.ID, held)
		}
		n.Flushers.Close()
		c.must(n.State.Close())
	}
}

func (c *Cluster) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}
