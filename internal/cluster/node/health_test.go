package node

import (
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// restartWithFaults stops node i and returns the faults of its disk from its next start on.
func (c *testCluster) restartWithFaults(i int) *errfs.Faults {
	c.stop(i)
	faults := &errfs.Faults{}
	c.fs[i] = errfs.Wrap(c.fs[i], faults)
	return faults
}

// hungReads makes the reads of a topic's first partition hang.
func hungReads(topic *metadata.Topic) errfs.Fault {
	return errfs.Fault{Kinds: []errfs.Kind{errfs.OpRead}, Path: datadir.GroupName(seglog.GroupID(topic.Partitions[0].Group)) + "/", Hang: true}
}

// A node that is still reading one log gets no leadership, from the balancer, ElectLeader, Drain or
// an election, and no new replicas. It gets its partitions back soon after it is ready.
func TestStartingNodeDoesNotLead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		healthy := c.create(1, NewTopic{Name: "healthy", Assignment: [][]int32{{1, 2, 3}}})
		large := c.create(1, NewTopic{Name: "large", Assignment: [][]int32{{1}}})
		faults := c.restartWithFaults(0)
		faults.Set(hungReads(large))
		started := make(chan error)
		go func() { started <- c.start(0) }()
		advance(3 * leadership.RebalanceDelay)
		second := c.nodes[1]
		if l := second.Leadership(healthy, 0); l.Leader < 2 || len(l.InSync) != 3 || second.Available(1) {
			t.Errorf("leadership = %+v, available = %v; want node 1 in sync, but neither leader nor available", l, second.Available(1))
		}
		if err := second.ElectLeader(t.Context(), healthy, 0); !errors.Is(err, ErrPreferredNotAvailable) {
			t.Errorf("ElectLeader = %v, want ErrPreferredNotAvailable", err)
		}
		if placed := c.create(1, newTopic("new", 4, 1)); slices.ContainsFunc(placed.Partitions, func(p metadata.Partition) bool { return p.Replicas[0] == 1 }) {
			t.Errorf("new partitions = %v, want none on node 1", placed.Partitions)
		}

		leader := c.leader(healthy, 0)
		begin := time.Now()
		c.nodes[leader].Drain(t.Context())
		next := c.leader(healthy, 0)
		if took := time.Since(begin); next == 0 || next == leader || took >= leadership.TransferTimeout {
			t.Errorf("Drain moved leadership from node %d to %d in %v, want the other ready node at once", leader+1, next+1, took)
		}
		c.stop(leader)
		if err := c.start(leader); err != nil {
			t.Fatal(err)
		}
		advance(time.Second)
		c.kill(next) // node 1 campaigns first
		advance(2 * time.Second)
		if got := c.leader(healthy, 0); got != leader {
			t.Errorf("node %d leads after the election, want node %d", got+1, leader+1)
		}

		advance(2 * leadership.RebalanceDelay)
		faults.Set()
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		advance(leadership.RebalanceDelay + time.Second)
		if got := c.leader(healthy, 0); got != 0 || !c.nodes[leader].Available(1) {
			t.Errorf("node %d leads, want node 1, which is available", got+1)
		}
	})
}

// One hung read moves all of a node's leadership, until its reads have worked for a while.
func TestHungReadMovesLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(1, NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}, {1, 3, 2}}})
		faults := c.restartWithFaults(0)
		if err := c.start(0); err != nil {
			t.Fatal(err)
		}
		n := c.nodes[0]
		eventually(t, "node 1 leads", func() bool { return leading(n, topic) == 2 })
		if ack := produceAt(t, n, topic, 0, 7, 0); ack.Err != nil {
			t.Fatal(ack.Err)
		}
		faults.Set(hungReads(topic))
		p, _ := n.Partition(topic.ID, 0)
		go p.Read(nil, 0, 1<<20, true)

		advance(readTimeout - 2*readCheckInterval)
		if n.ReadsHung() || leading(n, topic) != 2 {
			t.Error("a read counts as hung before its timeout")
		}
		advance(2 * time.Second)
		if led := leading(n, topic); led != 0 || !n.Stats().ReadsHung {
			t.Errorf("node 1 leads %d partitions, want 0; stats = %+v", led, n.Stats())
		}
		faults.Set()
		advance(readProbation / 2)
		for _, peer := range c.nodes {
			peer.balancer.Wake()
		}
		advance(2 * leadership.RebalanceDelay)
		if err := n.ElectLeader(t.Context(), topic, 0); err != nil || leading(n, topic) != 1 {
			t.Errorf("ElectLeader during the probation = %v with %d leaderships, want only the requested one", err, leading(n, topic))
		}
		advance(readProbation/2 + leadership.RebalanceDelay)
		if led := leading(n, topic); led != 2 || n.Stats().ReadsHung {
			t.Errorf("node 1 leads %d partitions, want 2; stats = %+v", led, n.Stats())
		}
	})
}

// Nodes whose reads hung a while ago do not slow a failover.
func TestProbationDoesNotSlowFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}})
		for _, i := range []int{1, 2} {
			faults := c.restartWithFaults(i)
			if err := c.start(i); err != nil {
				t.Fatal(err)
			}
			faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSpace}, Hang: true})
			eventually(t, "a hung read", c.nodes[i].ReadsHung)
			faults.Set()
		}
		advance(2 * readRecovery)
		c.nodes[0].Drain(t.Context())
		if leading(c.nodes[0], topic) != 0 || !c.nodes[1].Stats().ReadsHung || !c.nodes[2].Stats().ReadsHung {
			t.Error("want nodes 2 and 3 in probation, and one of them to take over from a node that drains")
		}
	})
}

// A node whose reads hang rejects consumers, and its peers send it none until its probation ends.
func TestNodeWithHungReadsDoesNotServeAsFollower(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		faults := c.restartWithFaults(1)
		if err := c.start(1); err != nil {
			t.Fatal(err)
		}
		await := func(what string, byItself, byPeer bool) {
			t.Helper()
			eventually(t, what, func() bool {
				return c.nodes[1].ServesAsFollower(2) == byItself && c.nodes[0].ServesAsFollower(2) == byPeer
			})
		}
		await("node 2 serves", true, true)
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSpace}, Hang: true})
		await("node 2 rejects and is avoided", false, false)
		faults.Set()
		await("node 2 is avoided during its probation", true, false)
		advance(readProbation)
		await("node 2 serves again", true, true)
	})
}

// A follower that restarts with a full disk has a majority and a metadata lease, but lacks batches.
func TestRestartedNodeCatchesUpUntilItIsInTheISR(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSpaceCluster(t, 100, nil)
		defer c.stopAll()
		c.stop(c.follower)
		filler := &diskFiller{mem: c.disk(c.follower)}
		filler.fill(t, 256<<10)
		c.store(300, 2<<10)
		if err := c.start(c.follower); err != nil {
			t.Fatal(err)
		}
		n := c.nodes[c.follower]
		for range 50 {
			if got, want := n.CatchingUp(), "not in the ISR of 1 partition yet"; got != want {
				t.Fatalf("follower: CatchingUp() = %q, want %q", got, want)
			}
			advance(100 * time.Millisecond)
		}
		if got := c.nodes[c.lead].CatchingUp(); got != "" {
			t.Errorf("leader: CatchingUp() = %q, want none", got)
		}
		filler.clear(t)
		eventually(t, "the follower has caught up", func() bool { return n.CatchingUp() == "" })
	})
}

// No amount of waiting helps a partition that has lost its majority.
func TestPartitionWithoutMajorityDoesNotCountAsCatchingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, newTopic("pairs", 1, 2))
		replicas := topic.Partitions[0].Replicas
		c.leader(topic, 0)
		c.kill(int(replicas[0]) - 1)
		n := c.nodes[replicas[1]-1]
		advance(10 * time.Second)
		if known, got := n.Leadership(topic, 0), n.CatchingUp(); known.Ready || got != "" {
			t.Errorf("leadership = %+v and CatchingUp() = %q, want no leader and none", known, got)
		}
	})
}

// A leader whose partitions are idle notices that its disk's writes hang or fail.
func TestProbeMovesIdleLeadership(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		faults := new(errfs.Faults)
		c.stop(0)
		c.fs[0] = errfs.Wrap(c.fs[0], faults)
		if err := c.start(0); err != nil {
			t.Fatal(err)
		}
		for _, fault := range []errfs.Fault{{Hang: true}, {Errno: syscall.EIO}} {
			c.awaitLeader(0)
			advance(10 * time.Second)
			fault.Kinds, fault.Path = []errfs.Kind{errfs.OpSyncData}, probeName
			faults.Set(fault)
			c.awaitLeader(1, 2)
			if !c.nodes[0].RepairStats().WritesHung {
				t.Errorf("%v: leadership moved, but not because of the probe", fault)
			}
			faults.Set()
		}
		c.awaitLeader(0)
	})
}
