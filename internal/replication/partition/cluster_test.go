package partition

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// cluster is three stepped replicas of one partition.
type cluster struct {
	*steptest.Cluster
	nodes []*clusterNode
	open  []*pending

	minInSync int
	lagMax    time.Duration
	rules     uint16 // of the initial snapshot; 0 for the newest
	expired   uint32 // producer ID blocks below it may have expired
	// configure, if not nil, changes the settings that a node starts with.
	configure func(*Settings)
}

// clusterNode is one node of a cluster, and the Host of its replica.
type clusterNode struct {
	*steptest.Node
	*testHost
	c   *cluster
	p   *Replica
	led []raftgroup.Leadership
	// keyJobs holds the waiting job of each kind, which does not run while the kind is held.
	keyJobs     [keydedup.JobMerge + 1]func()
	keyJobsHeld [keydedup.JobMerge + 1]bool
}

// newCluster starts a cluster, which must settle at the end of the test. change may be nil.
func newCluster(t *testing.T, seed uint64, change func(*cluster)) *cluster {
	t.Helper()
	c := newStoppedCluster(t, seed, change)
	for _, n := range c.nodes {
		n.Start()
	}
	t.Cleanup(func() {
		if !t.Failed() {
			c.settle()
			c.Close()
		}
	})
	return c
}

func newStoppedCluster(t *testing.T, seed uint64, change func(*cluster)) *cluster {
	c := &cluster{Cluster: steptest.New(t, seed)}
	c.SegmentBytes = segmentBytes
	if change != nil {
		change(c)
	}
	c.InitialState = dedupe.New(cmp.Or(c.rules, dedupe.RulesVersion), c.expired).AppendTo(nil)

	for range 3 {
		n := &clusterNode{testHost: &testHost{}, c: c}
		n.Node = c.AddNode(n.openReplica)
		n.OtherWork = n.runKeyJobs
		c.nodes = append(c.nodes, n)
	}
	return c
}

func (n *clusterNode) openReplica(cfg raftgroup.Config) steptest.Replica {
	settings := testSettings()
	settings.LagMax = n.c.lagMax
	settings.MinInSync = n.c.minInSync
	if n.c.configure != nil {
		n.c.configure(settings)
	}
	clear(n.keyJobs[:])

	var err error
	n.p, err = Open(n.ReplicaID(), cfg, n, settings)
	must(n.c.T, err)
	return n.p
}

// Background implements Host.
func (n *clusterNode) Background(job func()) { n.Jobs = append(n.Jobs, job) }

// LeadershipChanged implements Host.
func (n *clusterNode) LeadershipChanged(l raftgroup.Leadership) { n.led = append(n.led, l) }

// leader waits for a ready leader, ignoring the nodes in without.
func (c *cluster) leader(without ...int) *clusterNode {
	c.T.Helper()
	return c.nodes[c.AwaitLeader(without...)-1]
}

// others returns the two nodes other than n.
func (c *cluster) others(n *clusterNode) (a, b *clusterNode) {
	rest := slices.DeleteFunc(slices.Clone(c.nodes), func(o *clusterNode) bool { return o == n })
	return rest[0], rest[1]
}

// submit submits a copy of b.
func (n *clusterNode) submit(b []byte, acks int16) *pending {
	n.c.T.Helper()
	return n.submitWithin(0, b, acks)
}

// submitWithin is submit for a batch that is fenced to one term.
func (n *clusterNode) submitWithin(term batch.Term, b []byte, acks int16) *pending {
	n.c.T.Helper()
	mine := bytes.Clone(b)
	h, fault := batch.CheckProduce(mine)
	if fault != batch.FaultNone {
		n.c.T.Fatalf("invalid test batch: %v", fault)
	}
	p := newPending()
	p.batch, p.size = mine, len(mine)
	must(n.c.T, n.p.Submit(&Submission{Batch: mine, Header: h, Acks: acks, Term: term, Done: p}))
	n.c.open = append(n.c.open, p)
	return p
}

// ended reports whether the response has arrived.
func (p *pending) ended() bool { return isClosed(p.done) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// produce submits a batch with acks=all and waits for the response.
func (n *clusterNode) produce(b []byte) Ack {
	n.c.T.Helper()
	p := n.submit(b, -1)
	n.c.Until("a response", p.ended)
	return p.ack
}

func (n *clusterNode) stored(b []byte) batch.Offset {
	n.c.T.Helper()
	a := n.produce(b)
	if a.Err != nil {
		n.c.T.Fatalf("node %d: %v, decision %+v", n.ID, a.Err, a.Decision)
	}
	return a.Base
}

// deleteBefore advances the log start offset.
func (n *clusterNode) deleteBefore(offset batch.Offset) {
	n.p.loop.Post(func(time.Time) {
		n.p.sm.deleteRecords(deletion{before: offset, done: func(batch.Offset, error) {}, canceled: func() bool { return false }})
	})
	n.c.Run()
}

// takeOffline takes the replica offline, and forgets the report so that the cluster can settle.
func (n *clusterNode) takeOffline() {
	n.p.loop.Post(func(time.Time) {
		n.p.loop.FailCorrupt(errors.New("disk failed"))
		n.corruption = nil
	})
}

// settle heals the cluster, waits until all replicas have caught up, and compares their logs and
// producer state. Every submission must have a response, and no bytes may be held.
func (c *cluster) settle() {
	for _, n := range c.nodes {
		clear(n.keyJobsHeld[:])
		n.full.Store(false)
	}
	c.Heal()
	last := batchOf(999, 0, 0, 1, record.Append(nil, 0, []byte("last"), []byte("the last")))
	c.Converge(func(leader int) error { return c.nodes[leader-1].produce(last).Err })

	l := c.leader()
	for _, n := range c.nodes {
		if !bytes.Equal(n.p.sm.table.AppendTo(nil), l.p.sm.table.AppendTo(nil)) || n.p.sm.highWatermark != l.p.sm.highWatermark {
			c.T.Errorf("nodes %d and %d have different state", n.ID, l.ID)
		}
	}
	c.compareKeys(l)

	for i, p := range c.open {
		if !p.ended() && !p.dead {
			c.T.Errorf("submission %d has no response", i)
		}
	}
	for _, n := range c.nodes {
		waiting := len(n.p.sm.waitingRetries) + len(n.p.sm.rejections) + len(n.p.loop.Held())
		if n.p.loop.HeldBytes() != 0 || !n.p.sm.flight.empty() || waiting > 0 {
			c.T.Errorf("node %d still has pending work and holds %d bytes", n.ID, n.p.loop.HeldBytes())
		}
		if len(n.corruptions()) > 0 {
			c.T.Errorf("node %d: %v", n.ID, n.corruptions())
		}
	}
}
