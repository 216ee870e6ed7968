package node

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// leading counts the partitions of a topic whose replica on n considers itself the leader.
func leading(n *Node, topic *metadata.Topic) int {
	count := 0
	for i := range topic.Partitions {
		if p, ok := n.Partition(topic.ID, int32(i)); ok && n.isLocal(p.Leadership().Leader) {
			count++
		}
	}
	return count
}

// awaitInSync waits until the given number of Raft groups have a leader with all nodes in its ISR.
// The leader table cannot tell, since it lists all replicas while the leader is unknown.
func (c *testCluster) awaitInSync(groups int) {
	c.t.Helper()
	eventually(c.t, "all replicas in sync", func() bool {
		inSync := 0
		for _, n := range c.nodes {
			for _, r := range n.members.All() {
				if l := r.Leadership(); l.Ready && len(l.InSync) == len(c.nodes) {
					inSync++
				}
			}
		}
		return inSync == groups
	})
}

// Drain transfers all leadership, including the metadata group's, so the shutdown causes no
// election.
func TestDrainTransfersAllLeadership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(1, newTopic("many", 9, 3))
		for i, n := range c.nodes {
			c.awaitInSync(len(topic.Partitions) + 1)
			n.Drain(t.Context())
			if led := leading(n, topic); led > 0 {
				t.Errorf("node %d leads %d partitions after Drain, want 0", i+1, led)
			}
			if n.metadata.Leadership().Leader == n.dir.MetadataReplica() {
				t.Errorf("node %d leads the metadata group after Drain", i+1)
			}
			start := time.Now()
			c.stop(i)
			for p := range topic.Partitions {
				c.leader(topic, int32(p))
			}
			if took := time.Since(start); took > 300*time.Millisecond {
				t.Errorf("leaders known after %v, want at most 300ms", took)
			}
			if err := c.start(i); err != nil {
				t.Fatal(err)
			}
		}
		c.awaitInSync(len(topic.Partitions) + 1)
		c.stopAll()
	})
}

// Nodes that drain concurrently do not keep transferring leadership to each other.
func TestConcurrentDrainsFinishQuickly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 9, 3))
		for i := range topic.Partitions {
			c.leader(topic, int32(i))
		}
		start := time.Now()
		var all sync.WaitGroup
		for _, n := range c.nodes {
			all.Go(func() { n.Drain(t.Context()) })
		}
		all.Wait()
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("Drain took too long: %v", took)
		}
		c.stopAll()
	})
}

// With connected but frozen transferees, Drain returns at its 6 s deadline, and Close soon after.
func TestDrainWithFrozenTransfereesHonorsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 9, 3))
		for i := range topic.Partitions {
			c.leader(topic, int32(i))
		}
		thaw := c.net.Freeze(c.founders[1], c.founders[2])
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
		c.nodes[0].Drain(ctx)
		cancel()
		drained := time.Now()
		if took := drained.Sub(start); took > 6*time.Second+100*time.Millisecond {
			t.Errorf("Drain took too long: %v", took)
		}
		c.stop(0)
		if took := time.Since(drained); took > 3*time.Second {
			t.Errorf("Close took %v, want at most 3s", took)
		}
		thaw()
		c.stopAll()
	})
}

func TestDrainWithoutTransfereesReturnsQuickly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 3, 3))
		for i := range topic.Partitions {
			c.leader(topic, int32(i))
		}
		c.kill(1)
		c.kill(2)
		start := time.Now()
		c.nodes[0].Drain(t.Context())
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("Drain took too long: %v", took)
		}
		c.stop(0)
	})
}

// The preferred replica leads again after ElectLeader on any node, or by itself a few seconds after
// its node returns.
func TestPreferredLeaderElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 1, 3))
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		preferred := int(topic.Partitions[0].Replicas[0]) - 1
		if leader := c.leader(topic, 0); leader != preferred {
			if err := c.nodes[leader].ElectLeader(ctx, topic, 0); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.nodes[preferred].ElectLeader(ctx, topic, 0); !errors.Is(err, ErrElectionNotNeeded) {
			t.Errorf("ElectLeader = %v, want ErrElectionNotNeeded", err)
		}
		for _, asked := range []int{0, 1, 2, -1} {
			c.kill(preferred)
			next := c.leader(topic, 0)
			if next == preferred {
				t.Fatal("a killed node leads")
			}
			if err := c.nodes[next].ElectLeader(ctx, topic, 0); !errors.Is(err, ErrPreferredNotAvailable) && err != nil {
				t.Errorf("ElectLeader with the preferred node down = %v", err)
			}
			if err := c.start(preferred); err != nil {
				t.Fatal(err)
			}
			if asked >= 0 {
				eventually(t, "the preferred replica is in sync", func() bool {
					l := c.nodes[asked].Leadership(topic, 0)
					return l.Ready && len(l.InSync) == 3
				})
				if err := c.nodes[asked].ElectLeader(ctx, topic, 0); err != nil && !errors.Is(err, ErrElectionNotNeeded) {
					t.Errorf("elect on node %d: %v", asked+1, err)
				}
			}
			if took := eventually(t, "the preferred replica leads", func() bool {
				return c.nodes[0].Leadership(topic, 0).Leader == int32(preferred)+1
			}); asked < 0 && took > leadership.RebalanceDelay+2*time.Second {
				t.Errorf("leader balancing took too long: %v", took)
			}
		}
		c.stopAll()
	})
}

// Leadership returns to the preferred replica at the configured interval, or never if balancing is
// off.
func TestLeaderBalanceFollowsSettings(t *testing.T) {
	t.Parallel()
	for interval, want := range map[time.Duration]bool{20 * time.Second: true, 2 * time.Minute: false, 0: false} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			defer c.stopAll()
			c.configure = func(cfg *Config) {
				cfg.Settings.LeaderBalance, cfg.Settings.LeaderBalanceInterval = interval > 0, max(interval, 20*time.Second)
			}
			c.stopAll()
			c.startAll()
			topic := c.create(0, newTopic("payments", 1, 3))
			preferred := topic.Partitions[0].Replicas[0]
			time.Sleep(2 * leadership.RebalanceDelay)
			leader := c.nodes[c.leader(topic, 0)]
			if err := leader.transfer(seglog.GroupID(topic.Partitions[0].Group), preferred%3+1); err != nil && leader.NodeID() == preferred {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if back := c.leader(topic, 0)+1 == int(preferred); back != want {
				t.Errorf("interval %v: preferred replica leads = %v, want the opposite", interval, back)
			}
		})
	}
}

// Leader balancing waits ever longer for a node whose connections keep breaking, and only for it.
func TestLeaderBalanceWaitsForStableConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.configure = func(cfg *Config) { cfg.Settings.LeaderBalanceInterval = time.Second }
		c.stopAll()
		c.startAll()
		topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{3, 1, 2}, {2, 1, 3}}})
		flap := func(connectedFor time.Duration) {
			c.net.Isolate(c.founders[2])
			advance(time.Second)
			c.net.Reconnect(c.founders[2])
			if advance(connectedFor); c.leader(topic, 0) == 2 {
				t.Fatalf("node 3 leads %v after it has reconnected", connectedFor)
			}
		}
		flap(leadership.RebalanceDelay - time.Second)
		advance(100 * time.Millisecond) // between two rounds of the balancer
		if err := c.nodes[c.leader(topic, 1)].transfer(seglog.GroupID(topic.Partitions[1].Group), 1); err != nil {
			t.Fatal(err)
		}
		eventually(t, "node 1 to lead partition 1", func() bool { return c.leader(topic, 1) == 0 })
		flap(2*leadership.RebalanceDelay - time.Second)
		flap(4*leadership.RebalanceDelay - time.Second)
		if got := c.leader(topic, 1) + 1; got != 2 {
			t.Errorf("leader of partition 1 = node %d, want 2", got)
		}
		if advance(leadership.RebalanceDelay); c.leader(topic, 0) != 2 {
			t.Error("node 3 does not lead although it has stayed connected")
		}
		c.stop(2)
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		if advance(2 * leadership.RebalanceDelay); c.leader(topic, 0) != 2 {
			t.Error("node 3 does not lead after a restart: the breaks of its old process still count")
		}
	})
}

// A corrupt replica goes offline, and the other replicas serve the partition.
func TestPartitionSurvivesCorruptReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startClusterWith(t, 3, atVersion1) // a corrupt tail needs a rebuild
		topic := c.create(0, newTopic("payments", 1, 3))
		id := producerID(t, c.nodes[0])
		leader := c.leader(topic, 0)
		for i := range int32(5) {
			if a := produceAt(t, c.nodes[leader], topic, 0, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		c.stop(leader)
		log := filesOf(t, c.fs[leader], 1, ".log")[0]
		rewriteFile(t, c.fs[leader], log, func(b []byte) []byte {
			b[lastBatch(b)+batch.HeaderSize] ^= 1
			return b
		})
		if err := c.start(leader); err != nil {
			t.Fatal(err)
		}
		next := c.leader(topic, 0)
		if next == leader {
			t.Fatal("the corrupt replica leads")
		}
		for i := range int32(10) {
			if a := produceAt(t, c.nodes[next], topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("batch %d: %+v", i, a)
			}
		}
		if a := produceAt(t, c.nodes[leader], topic, 0, id, 10); !errors.Is(a.Err, raftgroup.ErrOffline) {
			t.Errorf("produce to the corrupt replica = %+v, want ErrOffline", a)
		}
		c.stopAll()
	})
}

// A preferred replica that is in sync declines leadership, and repeated transfer attempts delay no
// producer.
func TestDecliningPreferredLeaderDelaysNoProducer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 1, 3))
		id := producerID(t, c.nodes[0])
		preferred := c.leader(topic, 0)
		c.nodes[preferred].ready.Store(false)
		eventually(t, "another replica leads", func() bool { return c.leader(topic, 0) != preferred })
		leader := c.nodes[c.leader(topic, 0)]
		eventually(t, "all are in sync", func() bool { return len(leader.Leadership(topic, 0).InSync) == 3 })
		// The deadline falls within ElectLeader's last attempt.
		ctx, cancel := context.WithTimeout(t.Context(), electAttempts*leadership.TransferTimeout-leadership.TransferTimeout/2)
		defer cancel()
		elected := make(chan error, 1)
		go func() { elected <- leader.ElectLeader(ctx, topic, 0) }()
		for i := int32(0); ctx.Err() == nil; i++ {
			start := time.Now()
			if a := produceAt(t, leader, topic, 0, id, i); a.Err != nil || time.Since(start) > 50*time.Millisecond {
				t.Errorf("batch %d after %v: %+v", i, time.Since(start), a)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if err := <-elected; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("ElectLeader = %v, want a timeout", err)
		}
		c.stopAll()
	})
}

// ElectLeader fails within 5 s if the preferred replica is in sync but declines, here because its
// node is not ready.
func TestElectLeaderFailsIfPreferredDeclines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 1, 3))
		defer c.stopAll()
		preferred := int(topic.Partitions[0].Replicas[0]) - 1
		c.nodes[preferred].ready.Store(false)
		advance(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := c.nodes[c.leader(topic, 0)].ElectLeader(ctx, topic, 0); !errors.Is(err, ErrPreferredNotAvailable) || !strings.Contains(err.Error(), "did not accept leadership") {
			t.Error(err)
		}
	})
}
