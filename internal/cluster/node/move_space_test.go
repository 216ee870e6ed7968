//go:build integration

package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// createCompacted creates a topic on nodes 1 to 3 for fillCompacted.
func createCompacted(c *nodetest.TightCluster) *keyedTopic {
	k := newKeyedTopic(c.T, c.Node(1), 1, 2, 3)
	c.Topic = k.topic
	c.AwaitLeader(1)
	return k
}

// fillCompacted writes records of which about 1 MiB outlasts compaction.
func fillCompacted(c *nodetest.TightCluster, k *keyedTopic) {
	leader := c.Node(c.Leader(k.topic, 0))
	for range 100 {
		k.last = k.model.Next(k.rng, k.id, 400, 8<<10, time.Now())
		k.send(leader)
	}
}

// awaitWaiting waits until the status lists exactly count partitions, which all wait for disk space.
func awaitWaiting(c *nodetest.TightCluster, count int) {
	c.T.Helper()
	nodetest.Eventually(c.T, fmt.Sprint(count, " partitions that wait for disk space"), func() bool {
		nodetest.Advance(500 * time.Millisecond)
		s, err := c.Node(1).Admin.Status(c.T.Context(), adminapi.StatusArguments{Listed: 100})
		other := func(p adminapi.Partition) bool { return !strings.Contains(p.WaitsFor, "disk space") }
		return err == nil && len(s.Partitions) == count && !slices.ContainsFunc(s.Partitions, other)
	})
}

func hasAside(c *nodetest.TightCluster, id int32) bool {
	names, err := c.Disk(id).List(c.Node(id).Parts().Dir.GroupsDir())
	nodetest.MustSucceed(c.T, err)
	return slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, ".aside") })
}

func TestReassignmentsFinishAsFarAsTheyFit(t *testing.T) {
	nodetest.RunTight(t, 3, func(cfg *node.Config) { cfg.Settings.CatchUpRate = 256 << 10 }, func(c *nodetest.TightCluster) {
		topics := []*metadata.Topic{c.Load("a", 1, 2), c.Load("b", 1, 2), c.Load("c", 1, 2)}
		c.LeaveRoom(3, 2600<<10)
		for _, topic := range topics {
			nodetest.Reassign(c.T, c.Node(1), topic, 1, 2, 3)
		}
		awaitWaiting(c, 1)

		c.Stop(3)
		c.MustRestart(3)
		awaitWaiting(c, 1)

		c.Filler(3).Clear(c.T)
		for _, topic := range topics {
			c.AwaitOn(topic, 1, 2, 3)
		}
	})
}

func TestCopyStopsWhenItsRoomIsTaken(t *testing.T) {
	nodetest.RunTight(t, 3, nodetest.SlowCopies, func(c *nodetest.TightCluster) {
		topic := c.Load("a", 1, 2)
		nodetest.Reassign(c.T, c.Node(1), topic, 1, 2, 3)
		nodetest.Advance(5 * time.Second)

		c.LeaveRoom(3, 64<<10)
		awaitWaiting(c, 1)
		nodetest.Advance(30 * time.Second)
		c.Append(topic, 1)
		c.Append(c.Create(1, node.NewTopic{Name: "local", Assignment: [][]int32{{3}}}), 1)
	})
}

func TestRebuildWithoutRoomForTwoCopies(t *testing.T) {
	nodetest.RunTight(t, 3, nodetest.ScrubOften, func(c *nodetest.TightCluster) {
		k := createCompacted(c)
		fillCompacted(c, k)
		k.awaitCompacted(c.Nodes()...)
		c.LeaveRoom(3, 200<<10)

		flipPrefix(c.T, c.Disk(3))
		c.AwaitRebuilt(3)
		k.awaitCompacted(c.Nodes()...)
	})
}

// Node 3 accepts new records, but has used three quarters of its copy margin.
func TestSmallRebuildGoesOnWithinTheMargin(t *testing.T) {
	for name, create := range map[string]func(*nodetest.TightCluster) *metadata.Topic{
		"from the log": func(c *nodetest.TightCluster) *metadata.Topic {
			c.Topic = c.Create(1, node.NewTopic{Name: "small", Assignment: [][]int32{{1, 2, 3}}})
			c.AwaitLeader(1)
			leader := c.Node(1)
			acks := make(nodetest.Acks, 1)
			nodetest.Submit(c.T, leader, c.Topic, nodetest.SubmissionOf(c.T, nodetest.ProducerID(c.T, leader), 0, acks, "payment"))
			nodetest.MustSucceed(c.T, nodetest.Await(c.T, acks).Err)
			return c.Topic
		},
		"from a snapshot": func(c *nodetest.TightCluster) *metadata.Topic {
			k := createCompacted(c)
			k.last = k.model.Next(k.rng, k.id, 1, 10, time.Now())
			k.send(c.Node(1))
			k.awaitCompacted(c.Nodes()...)
			return k.topic
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunTight(t, 3, nil, func(c *nodetest.TightCluster) {
				small := create(c)
				c.LeaveRoom(3, -nodetest.TightMargin*3/4)

				c.Node(3).RequestRebuild(metadata.PartitionID{Topic: small.ID}, repair.ErrLostEntries)
				c.AwaitRebuilt(3)

				c.Filler(3).Clear(c.T)
				if free := c.Crowded(3).Swap(0); free < nodetest.TightLowWater {
					c.T.Errorf("node 3 had %d free bytes, which is below its low-water mark", free)
				}
			})
		})
	}
}

func TestRebuiltReplicaIsOutOfSyncFromTheStart(t *testing.T) {
	nodetest.RunTight(t, 3, nodetest.SlowCopies, func(c *nodetest.TightCluster) {
		topic := c.Load("a", 1, 2, 3)
		c.Node(3).RequestRebuild(metadata.PartitionID{Topic: topic.ID}, repair.ErrLostEntries)
		c.AwaitMove(topic)

		s, err := c.Node(1).Admin.Status(c.T.Context(), adminapi.StatusArguments{Listed: 1})
		if err != nil || s.UnderReplicated != 1 || s.Partitions[0].WaitsFor != "node 3 to catch up" {
			c.T.Errorf("status = %+v, %v, want a partition that waits for node 3", s, err)
		}
	})
}

// The old files of node 3 may have the last intact copy of what is corrupt on node 2.
func TestOldFilesStayUnlessTheOthersAreIntact(t *testing.T) {
	nodetest.RunTight(t, 3, nil, func(c *nodetest.TightCluster) {
		k := createCompacted(c)
		fillCompacted(c, k)
		k.awaitCompacted(c.Nodes()...)
		c.LeaveRoom(3, 200<<10)

		flipPrefix(c.T, c.Disk(2))
		c.Node(3).RequestRebuild(metadata.PartitionID{Topic: k.topic.ID}, repair.ErrLostEntries)
		awaitWaiting(c, 1)
		nodetest.Advance(30 * time.Second)
		if !hasAside(c, 3) {
			c.T.Fatal("the old files were deleted, although another replica is corrupt")
		}

		c.Filler(3).Clear(c.T)
		nodetest.Eventually(c.T, "two rebuilds", func() bool { return replicaID(c.Corruptible, 2) != replicaOn(2) })
		c.AwaitOn(k.topic, 1, 2, 3)
		k.awaitCompacted(c.Nodes()...)
	})
}

// leaveBehind stops node 3 with room bytes on its disk, until it needs a snapshot of 768 KiB.
func leaveBehind(c *nodetest.TightCluster, room int64) *keyedTopic {
	k := createCompacted(c)
	fillCompacted(c, k)
	k.awaitCompacted(c.Nodes()...)
	c.LeaveRoom(3, room)

	// A leader keeps segments for a follower, so node 2 must take over for a snapshot to be needed.
	c.Stop(3)
	k.write(c.Node(1), 5)
	k.awaitCompacted(c.Node(2))
	nodetest.Eventually(c.T, "a leadership transfer", func() bool {
		p, _ := c.Node(1).Partition(k.topic.ID, 0)
		p.TransferLeadership(replicaID(c.Corruptible, 2))
		return !p.Status().Ready
	})
	nodetest.Advance(30 * time.Second) // node 1 deletes its segments when the partition next wakes
	k.awaitCompacted(c.Nodes(1, 2)...)

	return k
}

func TestSnapshotWithoutRoomBesideTheOldFiles(t *testing.T) {
	nodetest.RunTight(t, 3, nil, func(c *nodetest.TightCluster) {
		k := leaveBehind(c, 200<<10)
		c.MustRestart(3)
		c.AwaitRebuilt(3)
		k.awaitCompacted(c.Nodes()...)
	})
}

// Without node 1 there is no majority for a rebuild, and writes need node 3.
func TestNeededVoterTakesSnapshotWithinTheMargin(t *testing.T) {
	nodetest.RunTight(t, 3, nil, func(c *nodetest.TightCluster) {
		k := leaveBehind(c, 480<<10)
		c.MustRestart(3)
		awaitWaiting(c, 1)

		c.Stop(1)
		k.awaitCompacted(c.Nodes(nodetest.IDs(2, c.Size())...)...)
		nodetest.Advance(5 * time.Second)
		k.write(c.Node(c.Leader(k.topic, 0)), 1)

		if free := c.Crowded(3).Swap(0); free < nodetest.TightLowWater {
			c.T.Errorf("node 3 had %d free bytes during the download, want it between its low-water mark and half of the margin", free)
		}
	})
}

func TestDeadNodeIsEvacuatedAsFarAsItFits(t *testing.T) {
	nodetest.RunTight(t, 4, nil, func(c *nodetest.TightCluster) {
		topics := []*metadata.Topic{c.Load("a", 1, 2, 4), c.Load("b", 1, 2, 4), c.Load("c", 1, 2, 4)}
		c.LeaveRoom(3, 1500<<10)

		c.Stop(4)
		nodetest.Advance(nodetest.TightDead)
		awaitWaiting(c, 2)
		for _, topic := range topics {
			c.Append(topic, 1)
		}
		if slices.ContainsFunc(c.Node(1).Topics().All(), nodetest.IsMoving) {
			c.T.Error("a move was started that does not fit")
		}

		c.Filler(3).Clear(c.T)
		for _, topic := range topics {
			c.AwaitOn(topic, 1, 2, 3)
		}

		// The node returns with less space, and balancing must not fill it.
		c.MustRestart(4)
		nodetest.Eventually(c.T, "the removal of its replicas", func() bool {
			return c.Node(4).Stats().ReplicasRemoved == 3
		})
		c.LeaveRoom(4, 1500<<10)
		nodetest.Advance(30 * time.Second)
		awaitWaiting(c, 0)
		if got := c.Node(1).Topics().Loads()[4].Replicas; got != 1 {
			c.T.Errorf("node 4 has %d replicas, want the one that fits", got)
		}
	})
}

func TestMoveEndsWithItsReason(t *testing.T) {
	setState := func(state metadata.NodeState) func(c *nodetest.TightCluster) {
		return func(c *nodetest.TightCluster) {
			nodetest.MustSucceed(c.T, c.Node(1).Admin.ChangeNodeState(c.T.Context(), 4, "", state))
		}
	}
	die := func(c *nodetest.TightCluster) {
		c.Stop(4)
		nodetest.Advance(nodetest.TightDead)
	}

	for name, test := range map[string]struct {
		begin, end func(c *nodetest.TightCluster)
	}{
		"the node returns":             {die, func(c *nodetest.TightCluster) { c.MustRestart(4) }},
		"the room is taken":            {die, func(c *nodetest.TightCluster) { c.LeaveRoom(3, 64<<10) }},
		"the decommission is canceled": {setState(metadata.NodeDecommissioning), setState(metadata.NodeActive)},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunTight(t, 4, nodetest.SlowCopies, func(c *nodetest.TightCluster) {
				topic := c.Load("a", 1, 2, 4)
				test.begin(c)
				c.AwaitMove(topic)

				test.end(c)
				c.AwaitOn(topic, 1, 2, 4)
				nodetest.Eventually(c.T, "the removal of the partial copy", func() bool {
					return c.Node(3).Stats().ReplicasRemoved == 1
				})

				revision := c.PlacementOf(topic).Revision
				nodetest.Advance(15 * time.Second)
				if p := c.PlacementOf(topic); p.Revision != revision {
					c.T.Errorf("the move has started again: %+v", p)
				}
			})
		})
	}
}

// A rebuild is tried every second, and a rejected command would still take an entry of the log.
func TestRebuildThatMustWaitWritesNoMetadata(t *testing.T) {
	nodetest.RunTight(t, 3, nil, func(c *nodetest.TightCluster) {
		topic := c.Load("a", 1, 2)
		c.LeaveRoom(3, 200<<10)
		nodetest.Reassign(c.T, c.Node(1), topic, 1, 2, 3)
		n := c.Node(3)
		nodetest.Eventually(c.T, "one waiting copy", func() bool { return n.CopiesWithoutSpace() == 1 })
		nodetest.Advance(10 * time.Second)

		id := metadata.PartitionID{Topic: topic.ID}
		before := n.Metadata().Applied()
		n.RequestRebuild(id, repair.ErrLostEntries)
		nodetest.Advance(10 * repair.RebuildInterval)

		if n.RebuildReason(id) == nil {
			c.T.Error("the rebuild is not pending, although the partition has only two voters")
		}
		if after := n.Metadata().Applied(); after != before {
			c.T.Errorf("the metadata log grew from %d to %d", before, after)
		}
	})
}
