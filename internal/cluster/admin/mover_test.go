//go:build integration

package admin_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// awaitReplicas waits until nothing moves and the nodes, by ID from 1, have these replica counts.
func awaitReplicas(t *testing.T, n *nodetest.Node, counts ...int) {
	t.Helper()
	nodetest.Eventually(t, fmt.Sprint("the replica counts ", counts), func() bool {
		view := n.Topics()
		loads := view.Loads()
		for i, count := range counts {
			if loads[int32(i+1)].Replicas != count {
				return false
			}
		}
		return !slices.ContainsFunc(view.All(), nodetest.IsMoving)
	})
}

func TestJoinBalancesAndDecommissionEmpties(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		n := c.Node(1)
		c.Create(1, nodetest.NewTopic("payments", 4, 3))
		if err := n.Admin.ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); !errors.Is(err, metadata.ErrInvalidReplication) {
			t.Fatalf("decommission below the replication factor: %v", err)
		}
		fourth := c.Launch(memfs.New(), node.Config{PeerAddress: "node4:9192", Join: c.Founders()})
		defer fourth.Stop()
		fourth.WantNode(4)
		awaitReplicas(t, n, 3, 3, 3, 3)

		c.Kill(3) // a dead node can be decommissioned
		if err := n.Admin.ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		awaitReplicas(t, n, 4, 4, 0, 4)
		nodetest.Eventually(t, "node 3 is removed", func() bool { return len(n.Brokers()) == 3 })
		if quorum, _ := n.Topics().Placement(metadata.MetadataGroup); !slices.Equal(metadata.NodesOf(quorum.Voters), []int32{1, 2, 4}) {
			t.Errorf("metadata voters %x, want those on 1, 2 and 4", quorum.Voters)
		}
		if created := c.Create(1, nodetest.NewTopic("later", 1, -1)); len(created.Partitions[0].Replicas) != 3 {
			t.Errorf("a new topic has the replicas %v", created.Partitions[0].Replicas)
		}
	})
}

// A corrupt only replica cannot be copied, so its move to a new node would never end.
func TestJoinMovesNoCorruptPartition(t *testing.T) {
	nodetest.InCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		topics := []*metadata.Topic{c.Create(1, nodetest.NewTopic("payments", 1, 1)), c.Create(1, nodetest.NewTopic("orders", 1, 1))}
		for _, topic := range topics {
			nodetest.FillAndTrim(t, c.Node(1), topic, 3, 0)
		}
		c.Stop(1)
		for _, topic := range topics {
			nodetest.CorruptBatch(t, c.Disk(1), topic, 1)
		}
		c.MustRestart(1)
		c.MustStartAt(2, "node2:9192", c.Founders()...)
		nodetest.Eventually(t, "node 2 awaits no balancing", func() bool {
			node, ok := c.Node(1).Topics().Node(2)
			return ok && !node.AwaitsBalancing
		})
		if slices.ContainsFunc(c.Node(1).Topics().All(), nodetest.IsMoving) {
			t.Error("the balancer moves a corrupt partition")
		}
		c.StopAll()
		for _, topic := range topics {
			if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(c.Disk(1), 0), nodetest.Config.Dir, topic.Name, 0, nodetest.Confirmed, nodetest.Confirmed); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestBalanceOffLeavesNewNodeEmpty(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 1, func(cfg *node.Config) {
			cfg.Settings.ReplicaBalance = settings.BalanceOff
		})
		defer c.StopAll()
		n := c.Node(1)
		c.Create(1, nodetest.NewTopic("payments", 2, 1))
		second := c.Launch(memfs.New(), node.Config{PeerAddress: "node2:9192", Join: c.Founders()})
		defer second.Stop()
		second.WantNode(2)
		nodetest.Eventually(t, "node 2 awaits no balancing", func() bool {
			node, ok := n.Topics().Node(2)
			return ok && !node.AwaitsBalancing
		})
		awaitReplicas(t, n, 2, 0)
		if _, _, err := n.Admin.Rebalance(t.Context(), adminapi.RebalanceArguments{}); err != nil {
			t.Fatal(err)
		}
		awaitReplicas(t, n, 1, 1)
	})
}

func TestRebalanceMovesPinnedPartitionsOnRequest(t *testing.T) {
	nodetest.InCluster(t, 2, func(t *testing.T, c *nodetest.Cluster) {
		n, topic := c.Node(1), c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1}, {1}}})
		for i := range int32(2) {
			pin := metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: i}, Nodes: []int32{1}, Pinned: true}
			if err := n.Admin.Reassign(t.Context(), []metadata.Move{pin}); err != nil {
				t.Fatal(err)
			}
		}
		for want, include := range []bool{false, true} {
			if moves, _, err := n.Admin.Rebalance(t.Context(), adminapi.RebalanceArguments{IncludePinned: include}); err != nil || len(moves) != want {
				t.Errorf("IncludePinned = %t: moves %v, %v, want %d", include, moves, err, want)
			}
		}
	})
}

// Node 1 would be kept otherwise, and the intact copies deleted.
func TestLowerFactorRemovesCorruptReplica(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
		c.CorruptLeader(c.RestartUnpatchable(), 0)
		c.AwaitFaults(nil, []int32{1})
		moves, err := c.Node(2).Admin.PlanReplicationFactor(c.T.Context(), c.AwaitTopic(2, "payments"), 1)
		if err != nil || len(moves) != 1 || !slices.Equal(moves[0].Nodes, []int32{2}) {
			t.Errorf("moves = %+v, %v, want one to node 2", moves, err)
		}
	})
}

func TestBalanceAlwaysNeedsNoJoin(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 2, func(cfg *node.Config) {
			cfg.Settings.ReplicaBalance = settings.BalanceAlways
		})
		defer c.StopAll()
		c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1}, {1}}})
		nodetest.Advance(5 * time.Minute) // the interval of replica.balance=always
		awaitReplicas(t, c.Node(1), 1, 1)
	})
}

func TestReplicasLeaveOnlyDeadNodes(t *testing.T) {
	const dead = 20 * time.Second
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 4, func(cfg *node.Config) { cfg.Settings.NodeDead = dead })
		defer c.StopAll()
		c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}})
		c.Kill(3)
		nodetest.Advance(dead - 2*time.Second)
		if topic, _ := c.Node(1).Topics().ByName("payments"); nodetest.IsMoving(topic) || len(topic.Partitions[0].Replicas) != 3 {
			t.Fatalf("replicas %v before node.dead.ms", topic.Partitions[0].Replicas)
		}
		awaitReplicas(t, c.Node(1), 1, 1, 0, 1)
	})
}

func TestEvacuatedNodeIsRefilledWhenItReturns(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 4, func(cfg *node.Config) { cfg.Settings.NodeDead = 5 * time.Second })
		defer c.StopAll()
		c.Create(1, nodetest.NewTopic("payments", 4, 3))
		c.Kill(3)
		awaitReplicas(t, c.Node(1), 4, 4, 0, 4)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		awaitReplicas(t, c.Node(1), 3, 3, 3, 3)
	})
}

// awaitObstacle waits until the status says that a node's decommission waits for something.
func awaitObstacle(t *testing.T, n *nodetest.Node, node int32, text string) {
	t.Helper()
	nodetest.Eventually(t, "a wait for "+text, func() bool {
		s, err := n.Admin.Status(t.Context(), adminapi.StatusArguments{})
		return err == nil && strings.Contains(s.Nodes[node-1].WaitsFor, text)
	})
}

// The metadata chooses node 4 to succeed the voter on node 3, but node 4 is down.
func TestDecommissionPassesOverSuccessorThatIsDown(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		n := c.Node(1)
		fourth := c.Launch(memfs.New(), node.Config{PeerAddress: "node4:9192", Join: c.Founders()})
		fourth.WantNode(4)
		fourth.Stop()
		if err := n.Admin.ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		awaitObstacle(t, n, 3, "node 4 to come up")
		fifth := c.Launch(memfs.New(), node.Config{PeerAddress: "node5:9192", Join: c.Founders()})
		defer fifth.Stop()
		fifth.WantNode(5)
		nodetest.Eventually(t, "node 3 has left the quorum", func() bool {
			return slices.Equal(n.MetadataVoters(), []int32{1, 2, 5})
		})
	})
}

func TestDecommissionWithoutRoomSaysWhy(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		c.CollectLogs()
		c.Configure = func(cfg *node.Config) { cfg.PartitionsMax = 1 }
		c.StartAll()
		c.Create(1, nodetest.NewTopic("payments", 3, 1))
		nodetest.Advance(2 * peers.StatusInterval) // the nodes report their limits
		if err := c.Node(1).Admin.ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		awaitObstacle(t, c.Node(1), 3, "a spare node for 1 of its replicas")
		nodetest.Eventually(t, "the warning", func() bool {
			return c.Log(1).Count("waits for a spare node")+c.Log(2).Count("waits for a spare node") > 0
		})
	})
}

func TestDrainedNodeLeadsNothing(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{2, 1, 3}}})
		setState := func(state metadata.NodeState) {
			if err := c.Node(1).Admin.ChangeNodeState(t.Context(), 2, "", state); err != nil {
				t.Fatal(err)
			}
		}
		setState(metadata.NodeDrained)
		nodetest.Eventually(t, "node 2 leads nothing", func() bool {
			return c.Leader(topic, 0) != 2 && c.Node(1).Metadata().Leader() != 2
		})
		nodetest.Advance(time.Second)
		for _, n := range c.All() {
			if err := n.ElectLeader(t.Context(), topic, 0); !errors.Is(err, node.ErrPreferredNotAvailable) {
				t.Errorf("ElectLeader on node %d = %v, want ErrPreferredNotAvailable", n.NodeID(), err)
			}
		}
		epoch := c.Node(1).Leadership(topic, 0).Epoch
		c.Stop(2)
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(3 * leadership.RebalanceDelay)
		if now := c.Node(1).Leadership(topic, 0); now.Leader == 2 || now.Epoch > epoch+1 {
			t.Fatalf("leadership %+v after a restart of the drained node, was epoch %d", now, epoch)
		}
		setState(metadata.NodeActive)
		nodetest.Eventually(t, "node 2 leads again", func() bool { return c.Leader(topic, 0) == 2 })
	})
}

func TestLastActiveNodeCannotBeDrained(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		for i, want := range []error{nil, nil, metadata.ErrConflict} {
			if err := c.Node(3).Admin.ChangeNodeState(t.Context(), int32(i+1), "", metadata.NodeDrained); !errors.Is(err, want) {
				t.Fatalf("drain of node %d = %v, want %v", i+1, err, want)
			}
		}
		if last, _ := c.Node(3).Topics().Node(3); last.State != metadata.NodeActive {
			t.Error("node 3 is drained despite the rejection")
		}
	})
}

// A leader that is elected again must not start with the ISR of its earlier term, which may name
// replicas that have left, and looks like a shrinking ISR once the real one fills.
func TestReelectedLeaderForgetsItsOldISR(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		c.CollectLogs()
		c.StartAll()
		topic := c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}})
		for range 3 {
			for _, state := range []metadata.NodeState{metadata.NodeDrained, metadata.NodeActive} {
				nodetest.Advance(2 * loglimit.Interval)
				if err := c.Node(1).Admin.ChangeNodeState(t.Context(), 1, "", state); err != nil {
					t.Fatal(err)
				}
				nodetest.Eventually(t, "leadership follows the state", func() bool {
					return (c.Leader(topic, 0) == 1) == (state == metadata.NodeActive)
				})
			}
		}
		for _, id := range c.IDs() {
			logtest.WantCounts(t, c.Log(id).Take(), map[string]int{"ISR shrank": 0, "unhealthy": 0})
		}
	})
}

func TestTopicsGrowWithTheirCluster(t *testing.T) {
	nodetest.InCluster(t, 1, func(t *testing.T, c *nodetest.Cluster) {
		n := c.Node(1)

		together := nodetest.NewTopic("payments", 4, -1)
		together.Settings = map[string]string{settings.PlacementSetting: "together", "min.insync.replicas": "2"}
		payments := c.Create(1, together)
		c.Create(1, nodetest.NewTopic("chosen", 1, 1))
		c.CreateOn("assigned", nil, 1)

		moves, err := n.Admin.PlanReplicationFactor(t.Context(), c.Create(1, nodetest.NewTopic("altered", 1, -1)), 1)
		nodetest.MustSucceed(t, err)
		nodetest.MustSucceed(t, n.Admin.Reassign(t.Context(), moves))

		producer := nodetest.ProducerID(t, n)
		nodetest.MustSucceed(t, nodetest.ProduceAt(t, n, payments, 0, producer, 0).Err)

		c.MustStartAt(2, "node2:9192", c.Founders()...)
		c.MustStartAt(3, "node3:9192", c.Founders()...)
		nodetest.Eventually(t, "three replicas of each partition", func() bool {
			payments, _ = n.Topics().ByID(payments.ID)
			return !slices.ContainsFunc(payments.Partitions, func(p metadata.Partition) bool { return len(p.Placement().Voters) != 3 })
		})
		nodetest.Advance(time.Minute)

		payments, _ = n.Topics().ByID(payments.ID)
		for i, p := range payments.Partitions {
			if !slices.Equal(p.Replicas, payments.Partitions[0].Replicas) || p.GrowsTo() != 0 {
				t.Errorf("partition %d has the placement %+v, want the settled nodes of partition 0", i, p.Placement())
			}
		}
		for _, name := range []string{"chosen", "assigned", "altered"} {
			if topic, _ := n.Topics().ByName(name); topic.Partitions[0].ReplicationFactor() != 1 {
				t.Errorf("topic %s has the replicas %v, want one", name, topic.Partitions[0].Replicas)
			}
		}

		// The record and its producer outlast the first disk.
		c.Kill(1)
		nodetest.Advance(10 * time.Second)
		if ack := nodetest.ProduceAt(t, c.Node(c.Leader(payments, 0)), payments, 0, producer, 1); ack.Err != nil || ack.Base != 1 {
			t.Errorf("the next batch without node 1 got %+v, want offset 1", ack)
		}
	})
}
