package node

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const (
	tightDiskBytes = 8 << 20
	tightLowWater  = 256 << 10
	// tightMargin is the copy margin of such a disk.
	tightMargin = tightDiskBytes / 20
	tightDead   = 20 * time.Second
)

// tightCluster has small disks, and fails its test if a write takes one near its low-water mark.
type tightCluster struct {
	*corruptible
	fillers []*diskFiller
	// crowded has the free bytes that such a write has left, for each node.
	crowded []atomic.Int64
}

func runTight(t *testing.T, nodes int, configure func(*Config), test func(c *tightCluster)) {
	t.Helper()
	inBubble(t, func(t *testing.T) {
		cluster := startClusterWith(t, nodes, func(cfg *Config) {
			cfg.Settings.DiskLowWaterBytes = tightLowWater
			cfg.Settings.WALBytes = 0
			cfg.Settings.NodeDead = tightDead
			cfg.Settings.CleanerBackoff = time.Second
			if configure != nil {
				configure(cfg)
			}
		})
		c := &tightCluster{corruptible: &corruptible{testCluster: cluster}, crowded: make([]atomic.Int64, nodes)}
		c.stopAll()
		for i := range nodes {
			c.shrinkDisk(i)
		}
		c.startAll()
		defer c.stopAll()

		test(c)

		for i := range c.crowded {
			if free := c.crowded[i].Load(); free != 0 {
				t.Errorf("node %d was left with %d free bytes, and its low-water mark is %d", i+1, free, tightLowWater)
			}
		}
	})
}

func (c *tightCluster) shrinkDisk(i int) {
	mem := c.fs[i].(*memfs.FS)
	mem.SetCapacity(tightDiskBytes)
	c.fillers = append(c.fillers, &diskFiller{mem: mem})
	c.fs[i] = errfs.Wrap(mem, onOp(func(errfs.Op) {
		if free, _, _ := mem.Space("/"); free < tightLowWater+tightMargin/2 {
			c.crowded[i].Store(max(free, 1))
		}
	}))
}

// leaveRoom lets another program fill the disk of node i, up to room bytes above the copy margin.
func (c *tightCluster) leaveRoom(i int, room int64) {
	c.fillers[i].fill(c.t, tightLowWater+tightMargin+room)
	advance(time.Second)
}

// load creates a topic with one partition of 1 MiB.
func (c *tightCluster) load(name string, nodes ...int32) *metadata.Topic {
	c.t.Helper()
	topic := c.create(0, NewTopic{Name: name, Assignment: [][]int32{nodes}})
	c.append(topic, 64)
	return topic
}

// append stores batches of 16 KiB with acks=all.
func (c *tightCluster) append(topic *metadata.Topic, batches int) {
	c.t.Helper()
	leader := c.nodes[c.leader(topic, 0)]
	id := producerID(c.t, leader)
	for sequence := range batch.Sequence(batches) {
		d := make(done, 1)
		s := submissionOf(c.t, id, sequence, d, text16)
		s.Acks = -1
		submit(c.t, leader, topic, s)
		if a := await(c.t, d); a.Err != nil {
			c.t.Fatalf("produce to %s: %v", topic.Name, a.Err)
		}
	}
}

// compacted creates a topic on nodes 1 to 3 for fillCompacted.
func (c *tightCluster) compacted() *keyedTopic {
	k := newKeyedTopic(c.t, c.nodes[0], 1, 2, 3)
	c.topic = k.topic
	c.awaitLeader(0)
	return k
}

// fillCompacted writes records of which about 1 MiB outlasts compaction.
func (c *tightCluster) fillCompacted(k *keyedTopic) {
	leader := c.nodes[c.leader(k.topic, 0)]
	for range 100 {
		k.last = k.model.Next(k.rng, k.id, 400, 8<<10, time.Now())
		k.send(leader)
	}
}

func (c *tightCluster) placementOf(topic *metadata.Topic) metadata.Placement {
	p, _ := c.nodes[0].Topics().Placement(metadata.PartitionID{Topic: topic.ID})
	return p
}

func (c *tightCluster) awaitOn(topic *metadata.Topic, nodes ...int32) {
	c.t.Helper()
	eventually(c.t, fmt.Sprint(topic.Name, " to settle on nodes ", nodes), func() bool {
		p := c.placementOf(topic)
		return p.Settled() && slices.Equal(metadata.NodesOf(p.Voters), nodes)
	})
}

// awaitWaiting waits until the status lists exactly count partitions, which all wait for disk space.
func (c *tightCluster) awaitWaiting(count int) {
	c.t.Helper()
	eventually(c.t, fmt.Sprint(count, " partitions that wait for disk space"), func() bool {
		advance(500 * time.Millisecond)
		s, err := adminOf(c.nodes[0]).Status(c.t.Context(), adminapi.StatusArguments{Listed: 100})
		other := func(p adminapi.Partition) bool { return !strings.Contains(p.WaitsFor, "disk space") }
		return err == nil && len(s.Partitions) == count && !slices.ContainsFunc(s.Partitions, other)
	})
}

func (c *tightCluster) hasAside(i int) bool {
	names, err := c.fs[i].List(c.nodes[i].dir.GroupsDir())
	mustSucceed(c.t, err)
	return slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, ".aside") })
}

// slowCopies makes the copy of 1 MiB take half a minute.
func slowCopies(cfg *Config) { cfg.Settings.CatchUpRate = 32 << 10 }

func TestReassignmentsFinishAsFarAsTheyFit(t *testing.T) {
	runTight(t, 3, func(cfg *Config) { cfg.Settings.CatchUpRate = 256 << 10 }, func(c *tightCluster) {
		topics := []*metadata.Topic{c.load("a", 1, 2), c.load("b", 1, 2), c.load("c", 1, 2)}
		c.leaveRoom(2, 2600<<10)
		for _, topic := range topics {
			reassign(c.t, c.nodes[0], topic, 1, 2, 3)
		}
		c.awaitWaiting(1)

		c.stop(2)
		c.mustRestart(2)
		c.awaitWaiting(1)

		c.fillers[2].clear(c.t)
		for _, topic := range topics {
			c.awaitOn(topic, 1, 2, 3)
		}
	})
}

func TestCopyStopsWhenItsRoomIsTaken(t *testing.T) {
	runTight(t, 3, slowCopies, func(c *tightCluster) {
		topic := c.load("a", 1, 2)
		reassign(c.t, c.nodes[0], topic, 1, 2, 3)
		advance(5 * time.Second)

		c.leaveRoom(2, 64<<10)
		c.awaitWaiting(1)
		advance(30 * time.Second)
		c.append(topic, 1)
		c.append(c.create(0, NewTopic{Name: "local", Assignment: [][]int32{{3}}}), 1)
	})
}

func TestRebuildWithoutRoomForTwoCopies(t *testing.T) {
	runTight(t, 3, scrubOften, func(c *tightCluster) {
		k := c.compacted()
		c.fillCompacted(k)
		k.awaitCompacted(c.nodes...)
		c.leaveRoom(2, 200<<10)

		flipPrefix(c.t, c.fs[2])
		c.awaitRebuilt(2)
		k.awaitCompacted(c.nodes...)
	})
}

func TestRebuiltReplicaIsOutOfSyncFromTheStart(t *testing.T) {
	runTight(t, 3, slowCopies, func(c *tightCluster) {
		topic := c.load("a", 1, 2, 3)
		c.nodes[2].moves.rebuilds.request(metadata.PartitionID{Topic: topic.ID}, errLostEntries)
		c.awaitMove(topic)

		s, err := adminOf(c.nodes[0]).Status(c.t.Context(), adminapi.StatusArguments{Listed: 1})
		if err != nil || s.UnderReplicated != 1 || s.Partitions[0].WaitsFor != "node 3 to catch up" {
			c.t.Errorf("status = %+v, %v, want a partition that waits for node 3", s, err)
		}
	})
}

// The old files of node 3 may have the last intact copy of what is corrupt on node 2.
func TestOldFilesStayUnlessTheOthersAreIntact(t *testing.T) {
	runTight(t, 3, nil, func(c *tightCluster) {
		k := c.compacted()
		c.fillCompacted(k)
		k.awaitCompacted(c.nodes...)
		c.leaveRoom(2, 200<<10)

		flipPrefix(c.t, c.fs[1])
		c.nodes[2].moves.rebuilds.request(metadata.PartitionID{Topic: k.topic.ID}, errLostEntries)
		c.awaitWaiting(1)
		advance(30 * time.Second)
		if !c.hasAside(2) {
			c.t.Fatal("the old files were deleted, although another replica is corrupt")
		}

		c.fillers[2].clear(c.t)
		eventually(c.t, "two rebuilds", func() bool { return c.replicaID(1) != replicaOn(2) })
		c.awaitOn(k.topic, 1, 2, 3)
		k.awaitCompacted(c.nodes...)
	})
}

// leaveBehind stops node 3 with room bytes on its disk, until it needs a snapshot of 768 KiB.
func (c *tightCluster) leaveBehind(room int64) *keyedTopic {
	k := c.compacted()
	c.fillCompacted(k)
	k.awaitCompacted(c.nodes...)
	c.leaveRoom(2, room)

	// A leader keeps segments for a follower, so node 2 must take over for a snapshot to be needed.
	c.stop(2)
	k.write(c.nodes[0], 5)
	k.awaitCompacted(c.nodes[1])
	eventually(c.t, "a leadership transfer", func() bool {
		p, _ := c.nodes[0].Partition(k.topic.ID, 0)
		p.TransferLeadership(c.replicaID(1))
		return !p.Status().Ready
	})
	advance(30 * time.Second) // node 1 deletes its segments when the partition next wakes
	k.awaitCompacted(c.nodes[:2]...)

	return k
}

func TestSnapshotWithoutRoomBesideTheOldFiles(t *testing.T) {
	runTight(t, 3, nil, func(c *tightCluster) {
		k := c.leaveBehind(200 << 10)
		c.mustRestart(2)
		c.awaitRebuilt(2)
		k.awaitCompacted(c.nodes...)
	})
}

// Without node 1 there is no majority for a rebuild, and writes need node 3.
func TestNeededVoterTakesSnapshotWithinTheMargin(t *testing.T) {
	runTight(t, 3, nil, func(c *tightCluster) {
		k := c.leaveBehind(480 << 10)
		c.mustRestart(2)
		c.awaitWaiting(1)

		c.stop(0)
		k.awaitCompacted(c.nodes[1:]...)
		advance(5 * time.Second)
		k.write(c.nodes[c.leader(k.topic, 0)], 1)

		if free := c.crowded[2].Swap(0); free < tightLowWater {
			c.t.Errorf("node 3 had %d free bytes during the download, want it between its low-water mark and half of the margin", free)
		}
	})
}

func TestDeadNodeIsEvacuatedAsFarAsItFits(t *testing.T) {
	runTight(t, 4, nil, func(c *tightCluster) {
		topics := []*metadata.Topic{c.load("a", 1, 2, 4), c.load("b", 1, 2, 4), c.load("c", 1, 2, 4)}
		c.leaveRoom(2, 1500<<10)

		c.stop(3)
		advance(tightDead)
		c.awaitWaiting(2)
		for _, topic := range topics {
			c.append(topic, 1)
		}
		if slices.ContainsFunc(c.nodes[0].Topics().All(), isMoving) {
			c.t.Error("a move was started that does not fit")
		}

		c.fillers[2].clear(c.t)
		for _, topic := range topics {
			c.awaitOn(topic, 1, 2, 3)
		}

		// The node returns with less space, and balancing must not fill it.
		c.mustRestart(3)
		eventually(c.t, "the removal of its replicas", func() bool { return c.nodes[3].Stats().ReplicasRemoved == 3 })
		c.leaveRoom(3, 1500<<10)
		advance(30 * time.Second)
		c.awaitWaiting(0)
		if got := c.nodes[0].Topics().Loads()[4].Replicas; got != 1 {
			c.t.Errorf("node 4 has %d replicas, want the one that fits", got)
		}
	})
}

func (c *tightCluster) awaitMove(topic *metadata.Topic) {
	c.t.Helper()
	eventually(c.t, "a move", func() bool { return len(c.placementOf(topic).Learners) > 0 })
}

func TestMoveEndsWithItsReason(t *testing.T) {
	setState := func(state metadata.NodeState) func(c *tightCluster) {
		return func(c *tightCluster) {
			mustSucceed(c.t, adminOf(c.nodes[0]).ChangeNodeState(c.t.Context(), 4, "", state))
		}
	}
	die := func(c *tightCluster) {
		c.stop(3)
		advance(tightDead)
	}

	for name, test := range map[string]struct{ begin, end func(c *tightCluster) }{
		"the node returns":             {die, func(c *tightCluster) { c.mustRestart(3) }},
		"the room is taken":            {die, func(c *tightCluster) { c.leaveRoom(2, 64<<10) }},
		"the decommission is canceled": {setState(metadata.NodeDecommissioning), setState(metadata.NodeActive)},
	} {
		t.Run(name, func(t *testing.T) {
			runTight(t, 4, slowCopies, func(c *tightCluster) {
				topic := c.load("a", 1, 2, 4)
				test.begin(c)
				c.awaitMove(topic)

				test.end(c)
				c.awaitOn(topic, 1, 2, 4)
				eventually(c.t, "the removal of the partial copy", func() bool { return c.nodes[2].Stats().ReplicasRemoved == 1 })

				revision := c.placementOf(topic).Revision
				advance(15 * time.Second)
				if p := c.placementOf(topic); p.Revision != revision {
					c.t.Errorf("the move has started again: %+v", p)
				}
			})
		})
	}
}

// A rebuild is tried every second, and a rejected command would still take an entry of the log.
func TestRebuildThatMustWaitWritesNoMetadata(t *testing.T) {
	runTight(t, 3, nil, func(c *tightCluster) {
		topic := c.load("a", 1, 2)
		c.leaveRoom(2, 200<<10)
		reassign(c.t, c.nodes[0], topic, 1, 2, 3)
		n := c.nodes[2]
		eventually(c.t, "one waiting copy", func() bool { return n.CopiesWithoutSpace() == 1 })
		advance(10 * time.Second)

		id := metadata.PartitionID{Topic: topic.ID}
		before := n.metadata.Applied()
		n.moves.rebuilds.request(id, errLostEntries)
		advance(10 * rebuildInterval)

		if n.moves.rebuilds.reason(id) == nil {
			c.t.Error("the rebuild is not pending, although the partition has only two voters")
		}
		if after := n.metadata.Applied(); after != before {
			c.t.Errorf("the metadata log grew from %d to %d", before, after)
		}
	})
}
