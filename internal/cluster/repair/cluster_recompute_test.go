//go:build integration

package repair_test

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

const recomputedLine = "wrote corrupt key runs again from the log"

// keyRunFinder corrupts the key runs of partition 0 on node 1, and lets one kind of reader find that.
type keyRunFinder struct {
	name string
	// replicas are the numbers of replicas with which it runs. With follower, node 2 leads.
	replicas []int
	follower bool
	scrubs   bool
	// find returns how many keys it has stored, from 30 on.
	find func(c *nodetest.Corruptible) (added int)
}

var keyRunFinders = []keyRunFinder{
	{name: "a produce request", replicas: []int{1, 2, 3}, find: flipAnd(func(c *nodetest.Corruptible) {
		if a := nodetest.SendNumbered(c.T, c.Node(1), c.Topic, 3); a.Err == nil {
			c.T.Fatalf("a key of the corrupt run got the response %+v", a)
		}
	})},
	{name: "a lookup by a client", replicas: []int{1, 3}, find: flipAnd(func(c *nodetest.Corruptible) {
		p, _ := c.Node(1).Partition(c.Topic.ID, 0)
		if held, err := p.LookUpKey(c.T.Context(), []byte("3")); err == nil {
			c.T.Fatalf("a key of the corrupt run got the response %+v", held)
		}
	})},
	{name: "a recovery plan", replicas: []int{1, 3}, find: flipAnd(func(c *nodetest.Corruptible) {
		p, _ := c.Node(1).Partition(c.Topic.ID, 0)
		if offsets, err := p.FindAppliedKeys(c.T.Context(), [][]byte{[]byte("3")}); err == nil {
			c.T.Fatalf("a key of the corrupt run was found at %v", offsets)
		}
	})},
	{name: "a query from another partition", replicas: []int{1, 3}, find: flipAnd(queryFromOtherPartition)},
	{name: "the scrubber", replicas: []int{1, 2, 3}, scrubs: true, find: flipAnd(func(*nodetest.Corruptible) {})},
	{name: "the scrubber of a follower", replicas: []int{2, 3}, follower: true, scrubs: true, find: flipAnd(func(*nodetest.Corruptible) {})},
	{name: "a merge", replicas: []int{1, 3}, find: addKeysUntilMerged},
	{name: "a merge on a follower", replicas: []int{2, 3}, follower: true, find: addKeysUntilMerged},
	{name: "a backup", replicas: []int{1, 3}, find: flipAnd(backUpKeyRuns)},
	{name: "a start without a run", replicas: []int{1, 2, 3}, find: func(c *nodetest.Corruptible) int {
		whileDown(c, 1, func(fs vfs.FS) { nodetest.RemoveFirst(c.T, fs, ".keys") })
		return 0
	}},
	{name: "the scrubber, in a run that does not open", replicas: []int{1, 3}, scrubs: true, find: func(c *nodetest.Corruptible) int {
		whileDown(c, 1, func(fs vfs.FS) {
			run := errfs.NewBadInode(nodetest.FilesOf(c.T, fs, 1, ".keys")[0], syscall.EBADMSG, errfs.OpOpen)
			c.SetDisk(1, run.Wrap(fs))
		})
		return 0
	}},
}

func flipAnd(read func(*nodetest.Corruptible)) func(*nodetest.Corruptible) int {
	return func(c *nodetest.Corruptible) int {
		nodetest.FlipRuns(c.T, c.Disk(1))
		read(c)
		return 0
	}
}

// queryFromOtherPartition sends a stored key to partition 1, which must not store it again.
func queryFromOtherPartition(c *nodetest.Corruptible) {
	leader := c.Leader(c.Topic, 1)
	nodetest.Await(c.T, c.SubmitTo(leader, c.Topic, 1, nodetest.NumberedBatch(3), nil))
	if p, _ := c.Node(leader).Partition(c.Topic.ID, 1); p.Status().HighWatermark > 0 {
		c.T.Fatal("partition 1 has stored a key of the corrupt run")
	}
}

// addKeysUntilMerged stores new keys until node 1 has found its runs corrupt.
func addKeysUntilMerged(c *nodetest.Corruptible) (added int) {
	nodetest.FlipRuns(c.T, c.Disk(1))
	for ; c.Log(1).Count("log corruption detected") == 0; added++ {
		if added == 200 {
			c.T.Fatal("no merge has read the corrupt runs")
		}
		nodetest.Eventually(c.T, "a new key to be stored", func() bool {
			return nodetest.SendNumbered(c.T, c.Node(c.Leader(c.Topic, 0)), c.Topic, 30+added).Err == nil
		})
		nodetest.Advance(10 * time.Millisecond)
	}
	return added
}

// backUpKeyRuns reads a run as a backup does whose first download had the wrong SHA-256.
func backUpKeyRuns(c *nodetest.Corruptible) {
	cluster, _ := c.Node(1).Topics().Cluster()
	id := adminapi.LogID{Cluster: cluster, Topic: c.Topic.ID}
	described, err := c.Node(1).DescribeLog(c.T.Context(), adminapi.DescribeLogArguments{LogID: id})
	nodetest.MustSucceed(c.T, err)
	manifest, err := prefix.DecodeManifest("described", described.Keys)
	nodetest.MustSucceed(c.T, err)

	part := &adminapi.FilePart{SHA256: manifest.Runs[0].SHA256, Verify: true}
	if _, err := c.Node(1).ReadLog(c.T.Context(), adminapi.ReadLogArguments{LogID: id, File: part}); err == nil {
		c.T.Fatal("the backup got the corrupt run")
	}
}

// startWithKeys returns three nodes with the keys 0 to 29 in the first of two partitions.
func startWithKeys(t *testing.T, settings map[string]string, scrubs bool, replicas []int32) *nodetest.Corruptible {
	c := &nodetest.Corruptible{Cluster: nodetest.NewCluster(t, 3)}
	c.CollectLogs()
	c.Configure = func(cfg *node.Config) {
		cfg.Settings.LeaderBalanceInterval = 2 * time.Second
		nodetest.ShortSegments(cfg)
		if scrubs {
			nodetest.ScrubOften(cfg)
		}
	}
	c.StartAll()

	c.Topic = c.Create(1, node.NewTopic{
		Name: "payments", Partitions: -1, Replication: -1, Assignment: [][]int32{replicas, replicas}, Settings: settings,
	})
	c.AwaitLeader(replicas[0])
	nodetest.Advance(3 * time.Second)
	nodetest.WantStored(t, c.Node(replicas[0]), c.Topic, 30, nodetest.Numbers(0, 30))
	nodetest.Advance(3 * time.Second)
	return c
}

// wantRecomputed checks that node 1 gets its keys back without a rebuild, and without asking for an
// operator.
func wantRecomputed(c *nodetest.Corruptible) {
	c.T.Helper()
	nodetest.Eventually(c.T, "the runs to be written again", func() bool { return c.Log(1).Count(recomputedLine) > 0 })
	nodetest.Advance(10 * time.Second)
	c.AwaitFaults(nil, nil)
	if !c.HasFirstReplica(1) || c.Log(1).Count("accept-loss") > 0 {
		c.T.Fatalf("node 1 was rebuilt, or has asked for an operator:\n%s", c.Log(1))
	}
}

func TestCorruptKeyRunIsRecomputedWhoeverFindsIt(t *testing.T) {
	t.Parallel()
	for _, finder := range keyRunFinders {
		for _, count := range finder.replicas {
			t.Run(fmt.Sprintf("%s with %d replicas", finder.name, count), func(t *testing.T) {
				nodetest.InBubble(t, func(t *testing.T) { testRecomputed(t, finder, nodetest.IDs(1, count)) })
			})
		}
	}
}

func testRecomputed(t *testing.T, finder keyRunFinder, replicas []int32) {
	placed := slices.Clone(replicas)
	if finder.follower {
		placed[0], placed[1] = placed[1], placed[0]
	}
	c := startWithKeys(t, map[string]string{"dedup.by": "header", "dedup.scope": "topic"}, finder.scrubs, placed)
	defer c.StopAll()

	next := 30 + finder.find(c)
	wantRecomputed(c)

	// Only a leader shows which keys it has.
	if finder.follower {
		moveTo(c, replicas...)
	}
	c.AwaitLeader(1)
	nodetest.WantStored(t, c.Node(1), c.Topic, next+1, []int{next})
}

// A new replica needs a snapshot with the key runs once the first segments are gone. If their keys have
// expired, the log has all that count. The only replica cannot be rebuilt, so the move depends on it.
func TestKeyRunIsRecomputedForSnapshotTransfer(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := startWithKeys(t, nodetest.DedupByHeader(), false, []int32{1})
		defer c.StopAll()

		// Without records to learn from, another source of keys raises the key floor to the end of the log.
		p, _ := c.Node(1).Partition(c.Topic.ID, 0)
		_, err := p.DeleteRecords(t.Context(), 30)
		nodetest.MustSucceed(t, err)
		nodetest.AlterTopic(t, c.Node(1), c.Topic, "dedup.by=content")
		nodetest.Advance(time.Second)
		nodetest.WantStored(t, c.Node(1), c.Topic, 60, nodetest.Numbers(0, 60))
		nodetest.Advance(5 * time.Second)

		nodetest.FlipRuns(t, c.Disk(1))
		moveTo(c, 2)
		if c.Log(1).Count(recomputedLine) == 0 {
			t.Errorf("node 1 has not written its runs again:\n%s", c.Log(1))
		}
		nodetest.WantStored(t, c.Node(2), c.Topic, 61, []int{60})
	})
}
