//go:build integration

package node_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Drain transfers all leadership, including the metadata group's, so the shutdown causes no
// election.
func TestDrainTransfersAllLeadership(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(2, nodetest.NewTopic("many", 9, 3))
		for id, n := range c.All() {
			awaitInSync(c, len(topic.Partitions)+1)
			n.Drain(t.Context())
			if led := leading(n, topic); led > 0 {
				t.Errorf("node %d leads %d partitions after Drain, want 0", id, led)
			}
			if n.Parts().Controller.Leadership().Leader == n.Parts().Dir.MetadataReplica() {
				t.Errorf("node %d leads the metadata group after Drain", id)
			}
			start := time.Now()
			c.Stop(id)
			for p := range topic.Partitions {
				c.Leader(topic, int32(p))
			}
			if took := time.Since(start); took > 300*time.Millisecond {
				t.Errorf("leaders known after %v, want at most 300ms", took)
			}
			if err := c.Start(id); err != nil {
				t.Fatal(err)
			}
		}
		awaitInSync(c, len(topic.Partitions)+1)
	})
}

// Nodes that drain concurrently do not keep transferring leadership to each other.
func TestConcurrentDrainsFinishQuickly(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("payments", 9, 3))
		for i := range topic.Partitions {
			c.Leader(topic, int32(i))
		}
		start := time.Now()
		var all sync.WaitGroup
		for _, n := range c.All() {
			all.Go(func() { n.Drain(t.Context()) })
		}
		all.Wait()
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("Drain took too long: %v", took)
		}
	})
}

// With connected but frozen transferees, Drain returns at its 6 s deadline, and Close soon after.
func TestDrainWithFrozenTransfereesHonorsDeadline(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("payments", 9, 3))
		for i := range topic.Partitions {
			c.Leader(topic, int32(i))
		}
		thaw := c.Net.Freeze(c.Address(2), c.Address(3))
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
		c.Node(1).Drain(ctx)
		cancel()
		drained := time.Now()
		if took := drained.Sub(start); took > 6*time.Second+100*time.Millisecond {
			t.Errorf("Drain took too long: %v", took)
		}
		c.Stop(1)
		if took := time.Since(drained); took > 3*time.Second {
			t.Errorf("Close took %v, want at most 3s", took)
		}
		thaw()
	})
}

func TestDrainWithoutTransfereesReturnsQuickly(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		topic := c.Create(1, nodetest.NewTopic("payments", 3, 3))
		for i := range topic.Partitions {
			c.Leader(topic, int32(i))
		}
		c.Kill(2)
		c.Kill(3)
		start := time.Now()
		c.Node(1).Drain(t.Context())
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("Drain took too long: %v", took)
		}
		c.Stop(1)
	})
}

// The preferred replica leads again after ElectLeader on any node, or by itself a few seconds after
// its node returns.
func TestPreferredLeaderElection(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		preferred := topic.Partitions[0].Replicas[0]
		if leader := c.Leader(topic, 0); leader != preferred {
			if err := c.Node(leader).ElectLeader(ctx, topic, 0); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Node(preferred).ElectLeader(ctx, topic, 0); !errors.Is(err, node.ErrElectionNotNeeded) {
			t.Errorf("ElectLeader = %v, want ErrElectionNotNeeded", err)
		}
		for _, asked := range []int32{1, 2, 3, 0} {
			c.Kill(preferred)
			next := c.Leader(topic, 0)
			if next == preferred {
				t.Fatal("a killed node leads")
			}
			if err := c.Node(next).ElectLeader(ctx, topic, 0); !errors.Is(err, node.ErrPreferredNotAvailable) && err != nil {
				t.Errorf("ElectLeader with the preferred node down = %v", err)
			}
			if err := c.Start(preferred); err != nil {
				t.Fatal(err)
			}
			if asked >= 1 {
				nodetest.Eventually(t, "the preferred replica is in sync", func() bool {
					l := c.Node(asked).Leadership(topic, 0)
					return l.Ready && len(l.InSync) == 3
				})
				if err := c.Node(asked).ElectLeader(ctx, topic, 0); err != nil && !errors.Is(err, node.ErrElectionNotNeeded) {
					t.Errorf("elect on node %d: %v", asked, err)
				}
			}
			if took := nodetest.Eventually(t, "the preferred replica leads", func() bool {
				return c.Node(1).Leadership(topic, 0).Leader == preferred
			}); asked < 1 && took > leadership.RebalanceDelay+2*time.Second {
				t.Errorf("leader balancing took too long: %v", took)
			}
		}
	})
}

// Leadership returns to the preferred replica at the configured interval, or never if balancing is
// off.
func TestLeaderBalanceFollowsSettings(t *testing.T) {
	t.Parallel()
	for interval, want := range map[time.Duration]bool{20 * time.Second: true, 2 * time.Minute: false, 0: false} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.StartCluster(t, 3)
			defer c.StopAll()
			c.Configure = func(cfg *node.Config) {
				cfg.Settings.LeaderBalance, cfg.Settings.LeaderBalanceInterval = interval > 0, max(interval, 20*time.Second)
			}
			c.StopAll()
			c.StartAll()
			topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
			preferred := topic.Partitions[0].Replicas[0]
			time.Sleep(2 * leadership.RebalanceDelay)
			leader := c.Node(c.Leader(topic, 0))
			if err := leader.Transfer(raftid.Group(topic.Partitions[0].Group), preferred%3+1); err != nil && leader.NodeID() == preferred {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if back := c.Leader(topic, 0) == preferred; back != want {
				t.Errorf("interval %v: preferred replica leads = %v, want the opposite", interval, back)
			}
		})
	}
}

// Leader balancing waits ever longer for a node whose connections keep breaking, and only for it.
func TestLeaderBalanceWaitsForStableConnection(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.Configure = func(cfg *node.Config) { cfg.Settings.LeaderBalanceInterval = time.Second }
		c.StopAll()
		c.StartAll()
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{3, 1, 2}, {2, 1, 3}}})
		flap := func(connectedFor time.Duration) {
			c.Net.Isolate(c.Address(3))
			nodetest.Advance(time.Second)
			c.Net.Reconnect(c.Address(3))
			if nodetest.Advance(connectedFor); c.Leader(topic, 0) == 3 {
				t.Fatalf("node 3 leads %v after it has reconnected", connectedFor)
			}
		}
		flap(leadership.RebalanceDelay - time.Second)
		nodetest.Advance(100 * time.Millisecond) // between two rounds of the balancer
		if err := c.Node(c.Leader(topic, 1)).Transfer(raftid.Group(topic.Partitions[1].Group), 1); err != nil {
			t.Fatal(err)
		}
		nodetest.Eventually(t, "node 1 to lead partition 1", func() bool { return c.Leader(topic, 1) == 1 })
		flap(2*leadership.RebalanceDelay - time.Second)
		flap(4*leadership.RebalanceDelay - time.Second)
		if got := c.Leader(topic, 1); got != 2 {
			t.Errorf("leader of partition 1 = node %d, want 2", got)
		}
		if nodetest.Advance(leadership.RebalanceDelay); c.Leader(topic, 0) != 3 {
			t.Error("node 3 does not lead although it has stayed connected")
		}
		c.Stop(3)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		if nodetest.Advance(2 * leadership.RebalanceDelay); c.Leader(topic, 0) != 3 {
			t.Error("node 3 does not lead after a restart: the breaks of its old process still count")
		}
	})
}

// A corrupt replica goes offline, and the other replicas serve the partition.
func TestPartitionSurvivesCorruptReplica(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 3, nodetest.HoldRebuilds) // a corrupt tail needs a rebuild
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		id := nodetest.ProducerID(t, c.Node(1))
		leader := c.Leader(topic, 0)
		for i := range int32(5) {
			if a := nodetest.ProduceAt(t, c.Node(leader), topic, 0, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		c.Stop(leader)
		log := nodetest.FilesOf(t, c.Disk(leader), 1, ".log")[0]
		nodetest.RewriteFile(t, c.Disk(leader), log, func(b []byte) []byte {
			b[lastBatch(b)+batch.HeaderSize] ^= 1
			return b
		})
		if err := c.Start(leader); err != nil {
			t.Fatal(err)
		}
		next := c.Leader(topic, 0)
		if next == leader {
			t.Fatal("the corrupt replica leads")
		}
		for i := range int32(10) {
			if a := nodetest.ProduceAt(t, c.Node(next), topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("batch %d: %+v", i, a)
			}
		}
		if a := nodetest.ProduceAt(t, c.Node(leader), topic, 0, id, 10); !errors.Is(a.Err, raftgroup.ErrOffline) {
			t.Errorf("produce to the corrupt replica = %+v, want ErrOffline", a)
		}
		c.StopAll()
	})
}

// A preferred replica that is in sync declines leadership, and repeated transfer attempts delay no
// producer.
func TestDecliningPreferredLeaderDelaysNoProducer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		id := nodetest.ProducerID(t, c.Node(1))
		preferred := c.Leader(topic, 0)
		c.Node(preferred).Parts().Ready.Store(false)
		nodetest.Eventually(t, "another replica leads", func() bool { return c.Leader(topic, 0) != preferred })
		leader := c.Node(c.Leader(topic, 0))
		nodetest.Eventually(t, "all are in sync", func() bool { return len(leader.Leadership(topic, 0).InSync) == 3 })
		// The deadline falls within ElectLeader's last attempt.
		ctx, cancel := context.WithTimeout(t.Context(), node.ElectAttempts*leadership.TransferTimeout-leadership.TransferTimeout/2)
		defer cancel()
		elected := make(chan error, 1)
		go func() { elected <- leader.ElectLeader(ctx, topic, 0) }()
		for i := int32(0); ctx.Err() == nil; i++ {
			start := time.Now()
			if a := nodetest.ProduceAt(t, leader, topic, 0, id, i); a.Err != nil || time.Since(start) > 50*time.Millisecond {
				t.Errorf("batch %d after %v: %+v", i, time.Since(start), a)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if err := <-elected; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("ElectLeader = %v, want a timeout", err)
		}
		c.StopAll()
	})
}

// ElectLeader fails within 5 s if the preferred replica is in sync but declines, here because its
// node is not ready.
func TestElectLeaderFailsIfPreferredDeclines(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
		preferred := topic.Partitions[0].Replicas[0]
		c.Node(preferred).Parts().Ready.Store(false)
		nodetest.Advance(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := c.Node(c.Leader(topic, 0)).ElectLeader(ctx, topic, 0); !errors.Is(err, node.ErrPreferredNotAvailable) || !strings.Contains(err.Error(), "did not accept leadership") {
			t.Error(err)
		}
	})
}
