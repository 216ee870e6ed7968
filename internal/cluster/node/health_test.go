//go:build integration

package node_test

import (
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// restartWithFaults stops a node and returns the faults of its disk from its next start on.
func restartWithFaults(c *nodetest.Cluster, id int32) *errfs.Faults {
	c.Stop(id)
	faults := &errfs.Faults{}
	c.SetDisk(id, errfs.Wrap(c.Disk(id), faults))
	return faults
}

// hungReads makes the reads of a topic's first partition hang.
func hungReads(topic *metadata.Topic) errfs.Fault {
	return errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Path: datadir.GroupName(raftid.Group(topic.Partitions[0].Group)) + "/", Hang: true}
}

// A node that is still reading one log gets no leadership, from the balancer, ElectLeader, Drain or
// an election, and no new replicas. It gets its partitions back soon after it is ready.
func TestStartingNodeDoesNotLead(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		healthy := c.Create(2, node.NewTopic{Name: "healthy", Assignment: [][]int32{{1, 2, 3}}})
		large := c.Create(2, node.NewTopic{Name: "large", Assignment: [][]int32{{1}}})
		faults := restartWithFaults(c, 1)
		faults.Set(hungReads(large))
		started := make(chan error)
		go func() { started <- c.Start(1) }()
		nodetest.Advance(3 * leadership.RebalanceDelay)
		second := c.Node(2)
		if l := second.Leadership(healthy, 0); l.Leader < 2 || len(l.InSync) != 3 || second.Available(1) {
			t.Errorf("leadership = %+v, available = %v; want node 1 in sync, but neither leader nor available", l, second.Available(1))
		}
		if err := second.ElectLeader(t.Context(), healthy, 0); !errors.Is(err, node.ErrPreferredNotAvailable) {
			t.Errorf("ElectLeader = %v, want ErrPreferredNotAvailable", err)
		}
		if placed := c.Create(2, nodetest.NewTopic("new", 4, 1)); slices.ContainsFunc(placed.Partitions, func(p metadata.Partition) bool { return p.Replicas[0] == 1 }) {
			t.Errorf("new partitions = %v, want none on node 1", placed.Partitions)
		}

		leader := c.Leader(healthy, 0)
		begin := time.Now()
		c.Node(leader).Drain(t.Context())
		next := c.Leader(healthy, 0)
		if took := time.Since(begin); next == 1 || next == leader || took >= leadership.TransferTimeout {
			t.Errorf("Drain moved leadership from node %d to %d in %v, want the other ready node at once", leader, next, took)
		}
		c.Stop(leader)
		if err := c.Start(leader); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(time.Second)
		c.Kill(next) // node 1 campaigns first
		nodetest.Advance(2 * time.Second)
		if got := c.Leader(healthy, 0); got != leader {
			t.Errorf("node %d leads after the election, want node %d", got, leader)
		}

		nodetest.Advance(2 * leadership.RebalanceDelay)
		faults.Set()
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(leadership.RebalanceDelay + time.Second)
		if got := c.Leader(healthy, 0); got != 1 || !c.Node(leader).Available(1) {
			t.Errorf("node %d leads, want node 1, which is available", got)
		}
	})
}

// One hung read moves all of a node's leadership, until its reads have worked for a while.
func TestHungReadMovesLeadership(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(2, node.NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}, {1, 3, 2}}})
		faults := restartWithFaults(c, 1)
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		n := c.Node(1)
		nodetest.Eventually(t, "node 1 leads", func() bool { return leading(n, topic) == 2 })
		if ack := nodetest.ProduceAt(t, n, topic, 0, 7, 0); ack.Err != nil {
			t.Fatal(ack.Err)
		}
		faults.Set(hungReads(topic))
		p, _ := n.Partition(topic.ID, 0)
		go p.Read(nil, 0, 1<<20, true)

		nodetest.Advance(node.ReadTimeout - 2*node.ReadCheckInterval)
		if n.ReadsHung() || leading(n, topic) != 2 {
			t.Error("a read counts as hung before its timeout")
		}
		nodetest.Advance(2 * time.Second)
		if led := leading(n, topic); led != 0 || !n.Stats().ReadsHung {
			t.Errorf("node 1 leads %d partitions, want 0; stats = %+v", led, n.Stats())
		}
		faults.Set()
		nodetest.Advance(node.ReadProbation / 2)
		for _, peer := range c.All() {
			peer.Parts().Balancer.Wake()
		}
		nodetest.Advance(2 * leadership.RebalanceDelay)
		if err := n.ElectLeader(t.Context(), topic, 0); err != nil || leading(n, topic) != 1 {
			t.Errorf("ElectLeader during the probation = %v with %d leaderships, want only the requested one", err, leading(n, topic))
		}
		nodetest.Advance(node.ReadProbation/2 + leadership.RebalanceDelay)
		if led := leading(n, topic); led != 2 || n.Stats().ReadsHung {
			t.Errorf("node 1 leads %d partitions, want 2; stats = %+v", led, n.Stats())
		}
	})
}

// Nodes whose reads hung a while ago do not slow a failover.
func TestProbationDoesNotSlowFailover(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}})
		for _, id := range []int32{2, 3} {
			faults := restartWithFaults(c, id)
			if err := c.Start(id); err != nil {
				t.Fatal(err)
			}
			faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSpace}, Hang: true})
			nodetest.Eventually(t, "a hung read", c.Node(id).ReadsHung)
			faults.Set()
		}
		nodetest.Advance(2 * node.ReadRecovery)
		c.Node(1).Drain(t.Context())
		if leading(c.Node(1), topic) != 0 || !c.Node(2).Stats().ReadsHung || !c.Node(3).Stats().ReadsHung {
			t.Error("want nodes 2 and 3 in probation, and one of them to take over from a node that drains")
		}
	})
}

// A node whose reads hang rejects consumers, and its peers send it none until its probation ends.
func TestNodeWithHungReadsDoesNotServeAsFollower(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		faults := restartWithFaults(c, 2)
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		await := func(what string, byItself, byPeer bool) {
			t.Helper()
			nodetest.Eventually(t, what, func() bool {
				return c.Node(2).ServesAsFollower(2) == byItself && c.Node(1).ServesAsFollower(2) == byPeer
			})
		}
		await("node 2 serves", true, true)
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSpace}, Hang: true})
		await("node 2 rejects and is avoided", false, false)
		faults.Set()
		await("node 2 is avoided during its probation", true, false)
		nodetest.Advance(node.ReadProbation)
		await("node 2 serves again", true, true)
	})
}

// A follower that restarts with a full disk has a majority and a metadata lease, but lacks batches.
func TestRestartedNodeCatchesUpUntilItIsInTheISR(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSpaceCluster(t, 100, nil)
		defer c.StopAll()
		c.Stop(c.follower)
		filler := &nodetest.DiskFiller{Mem: c.disk(c.follower)}
		filler.Fill(t, 256<<10)
		c.store(300, 2<<10)
		if err := c.Start(c.follower); err != nil {
			t.Fatal(err)
		}
		n := c.Node(c.follower)
		for range 50 {
			if got, want := n.CatchingUp(), "not in the ISR of 1 partition yet"; got != want {
				t.Fatalf("follower: CatchingUp() = %q, want %q", got, want)
			}
			nodetest.Advance(100 * time.Millisecond)
		}
		if got := c.Node(c.lead).CatchingUp(); got != "" {
			t.Errorf("leader: CatchingUp() = %q, want none", got)
		}
		filler.Clear(t)
		nodetest.Eventually(t, "the follower has caught up", func() bool { return n.CatchingUp() == "" })
	})
}

// No amount of waiting helps a partition that has lost its majority.
func TestPartitionWithoutMajorityDoesNotCountAsCatchingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		defer c.StopAll()
		topic := c.Create(1, nodetest.NewTopic("pairs", 1, 2))
		replicas := topic.Partitions[0].Replicas
		c.Leader(topic, 0)
		c.Kill(replicas[0])
		n := c.Node(replicas[1])
		nodetest.Advance(10 * time.Second)
		if known, got := n.Leadership(topic, 0), n.CatchingUp(); known.Ready || got != "" {
			t.Errorf("leadership = %+v and CatchingUp() = %q, want no leader and none", known, got)
		}
	})
}

// A leader whose partitions are idle notices that its disk's writes hang or fail.
func TestProbeMovesIdleLeadership(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		faults := new(errfs.Faults)
		c.Stop(1)
		c.SetDisk(1, errfs.Wrap(c.Disk(1), faults))
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		for _, fault := range []errfs.Fault{{Hang: true}, {Errno: syscall.EIO}} {
			c.AwaitLeader(1)
			nodetest.Advance(10 * time.Second)
			fault.Kinds, fault.Path = []errfs.Kind{errfs.OpSyncData}, repair.ProbeName
			faults.Set(fault)
			c.AwaitLeader(2, 3)
			if !c.Node(1).RepairStats().WritesHung {
				t.Errorf("%v: leadership moved, but not because of the probe", fault)
			}
			faults.Set()
		}
		c.AwaitLeader(1)
	})
}
