//go:build integration

package node_test

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Node 1 has lost the newest record, and node 3 never had it. The two have been waiting for the
// intact node 2 for long enough to elect a metadata leader, but the partition must wait longer.
func TestWaitForAbsentVoterNeedsMetadataAndMajority(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(*nodetest.Corruptible){
		"node 2 opens its replica late": func(*nodetest.Corruptible) {},
		"node 3 is away": func(c *nodetest.Corruptible) {
			c.Net.Isolate(c.Address(3))
			nodetest.Advance(30 * time.Second)
			c.Net.Reconnect(c.Address(3))
			nodetest.Advance(17 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunCorruptibleWith(t, oneSegmentWithoutWAL, func(t *testing.T, c *nodetest.Corruptible) {
				nodetest.Advance(3 * time.Second) // every node records that the topic is committed
				c.Produce(1)
				c.Net.Isolate(c.Address(3))
				c.ProduceNewest()
				c.CrashAll(true)
				nodetest.CorruptNewest(t, c.Disk(1), nodetest.DiskCorruptions["lost write"], true)
				c.StartUnlessCorrupt(1, 3)()
				nodetest.Advance(4 * time.Second)
				meanwhile(c)
				c.StartUnlessCorrupt(2)()
				c.Produce(1) // fails unless it gets the offset after the newest record
			})
		})
	}
}

func oneSegmentWithoutWAL(cfg *node.Config) {
	cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0
}

// loseMetadataEntry creates a topic on the leader, and then cuts the power of a follower whose disk
// corrupts that entry.
func loseMetadataEntry(c *nodetest.Corruptible, t *testing.T, leader, follower int32) {
	t.Helper()
	c.CreateOn("newest", nil, leader)
	synctest.Wait()
	c.PowerOff(follower, rand.New(rand.NewPCG(1, 1)))
	files := nodetest.FilesOf(t, c.Disk(follower), datadir.MetadataGroup, ".log")
	nodetest.RewriteFile(t, c.Disk(follower), files[len(files)-1], func(b []byte) []byte {
		b[bytes.Index(b, []byte("newest"))] ^= 1
		return b
	})
}

func TestMetadataFollowerThatLostEntriesCatchesUp(t *testing.T) {
	t.Parallel()
	nodetest.RunCorruptibleWith(t, oneSegmentWithoutWAL, func(t *testing.T, c *nodetest.Corruptible) {
		leader, follower, _ := c.Roles()
		loseMetadataEntry(c, t, leader, follower)
		if err := c.Start(follower); err != nil {
			t.Fatal(err)
		}
		c.AwaitTopic(follower, "newest")
		if c.Log(follower).Count("commit index is past the end of the log") == 0 {
			t.Error("the follower has lost no entry")
		}
	})
}
