package node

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
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// awaitReplicas waits until nothing moves and the nodes, by ID from 1, have these replica counts.
func awaitReplicas(t *testing.T, n *Node, counts ...int) {
	t.Helper()
	eventually(t, fmt.Sprint("the replica counts ", counts), func() bool {
		view := n.Topics()
		loads := view.Loads()
		for i, count := range counts {
			if loads[int32(i+1)].Replicas != count {
				return false
			}
		}
		return !slices.ContainsFunc(view.All(), isMoving)
	})
}

func TestJoinBalancesAndDecommissionEmpties(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		n := c.nodes[0]
		c.create(0, newTopic("payments", 4, 3))
		if err := adminOf(n).ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); !errors.Is(err, metadata.ErrInvalidReplication) {
			t.Fatalf("decommission below the replication factor: %v", err)
		}
		fourth := c.launch(memfs.New(), Config{PeerAddress: "node4:9192", Join: c.founders})
		defer fourth.stop()
		fourth.wantNode(4)
		awaitReplicas(t, n, 3, 3, 3, 3)

		c.kill(2) // a dead node can be decommissioned
		if err := adminOf(n).ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		awaitReplicas(t, n, 4, 4, 0, 4)
		eventually(t, "node 3 is removed", func() bool { return len(n.Brokers()) == 3 })
		if quorum, _ := n.Topics().Placement(metadata.MetadataGroup); !slices.Equal(metadata.NodesOf(quorum.Voters), []int32{1, 2, 4}) {
			t.Errorf("metadata voters %x, want those on 1, 2 and 4", quorum.Voters)
		}
		if created := c.create(0, newTopic("later", 1, -1)); len(created.Partitions[0].Replicas) != 3 {
			t.Errorf("a new topic has the replicas %v", created.Partitions[0].Replicas)
		}
	})
}

// A corrupt only replica cannot be copied, so its move to a new node would never end.
func TestJoinMovesNoCorruptPartition(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 1)
		defer c.stopAll()
		topics := []*metadata.Topic{c.create(0, newTopic("payments", 1, 1)), c.create(0, newTopic("orders", 1, 1))}
		for _, topic := range topics {
			fillAndTrim(t, c.nodes[0], topic, 3, 0)
		}
		c.stop(0)
		for _, topic := range topics {
			corruptBatch(t, c.fs[0], topic, 1)
		}
		c.mustRestart(0)
		c.mustStartAt(1, "node2:9192", c.founders...)
		eventually(t, "node 2 awaits no balancing", func() bool {
			node, ok := c.nodes[0].Topics().Node(2)
			return ok && !node.AwaitsBalancing
		})
		if slices.ContainsFunc(c.nodes[0].Topics().All(), isMoving) {
			t.Error("the balancer moves a corrupt partition")
		}
		c.stopAll()
		for _, topic := range topics {
			if _, err := offline.DiscardCorrupt(offlineEnv(c.fs[0], 0), config.Dir, topic.Name, 0, confirmed, confirmed); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestBalanceOffLeavesNewNodeEmpty(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 1, func(cfg *Config) { cfg.Settings.ReplicaBalance = settings.BalanceOff })
		defer c.stopAll()
		n := c.nodes[0]
		c.create(0, newTopic("payments", 2, 1))
		second := c.launch(memfs.New(), Config{PeerAddress: "node2:9192", Join: c.founders})
		defer second.stop()
		second.wantNode(2)
		eventually(t, "node 2 awaits no balancing", func() bool {
			node, ok := n.Topics().Node(2)
			return ok && !node.AwaitsBalancing
		})
		awaitReplicas(t, n, 2, 0)
		if _, _, err := adminOf(n).Rebalance(t.Context(), adminapi.RebalanceArguments{}); err != nil {
			t.Fatal(err)
		}
		awaitReplicas(t, n, 1, 1)
	})
}

func TestRebalanceMovesPinnedPartitionsOnRequest(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 2)
		defer c.stopAll()
		n, topic := c.nodes[0], c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{1}, {1}}})
		for i := range int32(2) {
			pin := metadata.Move{PartitionID: metadata.PartitionID{Topic: topic.ID, Partition: i}, Nodes: []int32{1}, Pinned: true}
			if err := adminOf(n).Reassign(t.Context(), []metadata.Move{pin}); err != nil {
				t.Fatal(err)
			}
		}
		for want, include := range []bool{false, true} {
			if moves, _, err := adminOf(n).Rebalance(t.Context(), adminapi.RebalanceArguments{IncludePinned: include}); err != nil || len(moves) != want {
				t.Errorf("IncludePinned = %t: moves %v, %v, want %d", include, moves, err, want)
			}
		}
	})
}

// Node 1 would be kept otherwise, and the intact copies deleted.
func TestLowerFactorRemovesCorruptReplica(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		c.corruptLeader(c.restartUnpatchable(), 0)
		c.awaitFaults(nil, []int32{1})
		moves, err := adminOf(c.nodes[1]).PlanReplicationFactor(c.t.Context(), c.awaitTopic(1, "payments"), 1)
		if err != nil || len(moves) != 1 || !slices.Equal(moves[0].Nodes, []int32{2}) {
			t.Errorf("moves = %+v, %v, want one to node 2", moves, err)
		}
	})
}

func TestBalanceAlwaysNeedsNoJoin(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 2, func(cfg *Config) { cfg.Settings.ReplicaBalance = settings.BalanceAlways })
		defer c.stopAll()
		c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{1}, {1}}})
		advance(5 * time.Minute) // the interval of replica.balance=always
		awaitReplicas(t, c.nodes[0], 1, 1)
	})
}

func TestReplicasLeaveOnlyDeadNodes(t *testing.T) {
	const dead = 20 * time.Second
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 4, func(cfg *Config) { cfg.Settings.NodeDead = dead })
		defer c.stopAll()
		c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}})
		c.kill(2)
		advance(dead - 2*time.Second)
		if topic, _ := c.nodes[0].Topics().ByName("payments"); isMoving(topic) || len(topic.Partitions[0].Replicas) != 3 {
			t.Fatalf("replicas %v before node.dead.ms", topic.Partitions[0].Replicas)
		}
		awaitReplicas(t, c.nodes[0], 1, 1, 0, 1)
	})
}

func TestEvacuatedNodeIsRefilledWhenItReturns(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 4, func(cfg *Config) { cfg.Settings.NodeDead = 5 * time.Second })
		defer c.stopAll()
		c.create(0, newTopic("payments", 4, 3))
		c.kill(2)
		awaitReplicas(t, c.nodes[0], 4, 4, 0, 4)
		if err := c.start(2); err != nil {
			t.Fatal(err)
		}
		awaitReplicas(t, c.nodes[0], 3, 3, 3, 3)
	})
}

// awaitObstacle waits until the status says that a node's decommission waits for something.
func awaitObstacle(t *testing.T, n *Node, node int32, text string) {
	t.Helper()
	eventually(t, "a wait for "+text, func() bool {
		s, err := adminOf(n).Status(t.Context(), adminapi.StatusArguments{})
		return err == nil && strings.Contains(s.Nodes[node-1].WaitsFor, text)
	})
}

// The metadata chooses node 4 to succeed the voter on node 3, but node 4 is down.
func TestDecommissionPassesOverSuccessorThatIsDown(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		n := c.nodes[0]
		fourth := c.launch(memfs.New(), Config{PeerAddress: "node4:9192", Join: c.founders})
		fourth.wantNode(4)
		fourth.stop()
		if err := adminOf(n).ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		awaitObstacle(t, n, 3, "node 4 to come up")
		fifth := c.launch(memfs.New(), Config{PeerAddress: "node5:9192", Join: c.founders})
		defer fifth.stop()
		fifth.wantNode(5)
		eventually(t, "node 3 has left the quorum", func() bool { return slices.Equal(n.moves.metadataVoters(), []int32{1, 2, 5}) })
	})
}

func TestDecommissionWithoutRoomSaysWhy(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stopAll()
		c.logs, c.configure = make([]logtest.Buffer, 3), func(cfg *Config) { cfg.PartitionsMax = 1 }
		c.startAll()
		c.create(0, newTopic("payments", 3, 1))
		advance(2 * peers.StatusInterval) // the nodes report their limits
		if err := adminOf(c.nodes[0]).ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		awaitObstacle(t, c.nodes[0], 3, "a spare node for 1 of its replicas")
		eventually(t, "the warning", func() bool {
			return c.logs[0].Count("waits for a spare node")+c.logs[1].Count("waits for a spare node") > 0
		})
	})
}

func TestDrainedNodeLeadsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{2, 1, 3}}})
		setState := func(state metadata.NodeState) {
			if err := adminOf(c.nodes[0]).ChangeNodeState(t.Context(), 2, "", state); err != nil {
				t.Fatal(err)
			}
		}
		setState(metadata.NodeDrained)
		eventually(t, "node 2 leads nothing", func() bool { return c.leader(topic, 0) != 1 && c.nodes[0].client.Leader() != 2 })
		advance(time.Second)
		for _, n := range c.nodes {
			if err := n.ElectLeader(t.Context(), topic, 0); !errors.Is(err, ErrPreferredNotAvailable) {
				t.Errorf("ElectLeader on node %d = %v, want ErrPreferredNotAvailable", n.NodeID(), err)
			}
		}
		epoch := c.nodes[0].Leadership(topic, 0).Epoch
		c.stop(1)
		if err := c.start(1); err != nil {
			t.Fatal(err)
		}
		advance(3 * leadership.RebalanceDelay)
		if now := c.nodes[0].Leadership(topic, 0); now.Leader == 2 || now.Epoch > epoch+1 {
			t.Fatalf("leadership %+v after a restart of the drained node, was epoch %d", now, epoch)
		}
		setState(metadata.NodeActive)
		eventually(t, "node 2 leads again", func() bool { return c.leader(topic, 0) == 1 })
	})
}

func TestLastActiveNodeCannotBeDrained(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		for i, want := range []error{nil, nil, metadata.ErrConflict} {
			if err := adminOf(c.nodes[2]).ChangeNodeState(t.Context(), int32(i+1), "", metadata.NodeDrained); !errors.Is(err, want) {
				t.Fatalf("drain of node %d = %v, want %v", i+1, err, want)
			}
		}
		if c.nodes[2].avoidsLeadership(3) {
			t.Error("node 3 is drained despite the rejection")
		}
	})
}

// A leader that is elected again must not start with the ISR of its earlier term, which may name
// replicas that have left, and looks like a shrinking ISR once the real one fills.
func TestReelectedLeaderForgetsItsOldISR(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stopAll()
		c.logs = make([]logtest.Buffer, 3)
		c.startAll()
		topic := c.create(0, NewTopic{Name: "payments", Assignment: [][]int32{{1, 2, 3}}})
		for range 3 {
			for _, state := range []metadata.NodeState{metadata.NodeDrained, metadata.NodeActive} {
				advance(2 * loglimit.Interval)
				if err := adminOf(c.nodes[0]).ChangeNodeState(t.Context(), 1, "", state); err != nil {
					t.Fatal(err)
				}
				eventually(t, "leadership follows the state", func() bool { return (c.leader(topic, 0) == 0) == (state == metadata.NodeActive) })
			}
		}
		for i := range c.logs {
			logtest.WantCounts(t, c.logs[i].Take(), map[string]int{"ISR shrank": 0, "unhealthy": 0})
		}
	})
}

// Release 0.1.0 stops at a command that it does not know, even one that would be rejected.
func TestVersion2CommandStaysOutOfVersion1Log(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startClusterWith(t, 3, atVersion1)
		defer c.stopAll()
		for _, n := range c.nodes {
			if err := n.client.ConfirmRetrying(t.Context()); err != nil {
				t.Fatal(err)
			}
			before := n.metadata.Applied()
			err := n.client.Execute(t.Context(), &metadata.SetNodeState{Node: 1, State: metadata.NodeDrained})
			if !errors.Is(err, metadata.ErrNotFinalized) || n.metadata.Applied() != before {
				t.Errorf("node %d: %v; the log grew from %d to %d", n.NodeID(), err, before, n.metadata.Applied())
			}
		}
	})
}

func isMoving(t *metadata.Topic) bool {
	return slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return !p.Settled() })
}

// Disks and links take no virtual time, so a write that is late has waited for a timer. Each such
// wait would add to the produce latency of a real move.
func TestMovesMakeNoWriteWaitForTimer(t *testing.T) {
	t.Parallel()
	const pause = 10 * time.Millisecond
	runWorkload(t, 1, nil, func(t *testing.T, w *workload) {
		w.produce(100, pause)
		id := metadata.PartitionID{Topic: w.topic.ID}
		placement := func() metadata.Placement {
			p, _ := w.nodes[0].Topics().Placement(id)
			return p
		}
		// The leader leaves, is exchanged, stays while a follower is exchanged, and stays alone.
		for _, nodes := range [][]int32{{2, 3}, {1}, {2, 3}, {2, 1}, {2}, {1, 2, 3}} {
			move := metadata.Move{PartitionID: id, Revision: placement().Revision, Nodes: nodes}
			if err := adminOf(w.nodes[0]).Reassign(t.Context(), []metadata.Move{move}); err != nil {
				t.Fatal(err)
			}
			acked, ackedAt := w.acked[0].Load(), time.Now()
			var longest time.Duration
			eventually(t, "the end of the move", func() bool {
				if now := w.acked[0].Load(); now != acked {
					acked, ackedAt = now, time.Now()
				}
				longest = max(longest, time.Since(ackedAt))
				return placement().Settled()
			})
			if longest > 5*pause {
				t.Errorf("the move to nodes %v acknowledged nothing for %v, with a write every %v", nodes, longest, pause)
			}
		}
	})
}
