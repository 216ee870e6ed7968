package node

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// Node 1 has lost the newest record, and node 3 never had it. The two have been waiting for the
// intact node 2 for long enough to elect a metadata leader, but the partition must wait longer.
func TestWaitForAbsentVoterNeedsMetadataAndMajority(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(*corruptible){
		"node 2 opens its replica late": func(*corruptible) {},
		"node 3 is away": func(c *corruptible) {
			c.net.Isolate(c.founders[2])
			advance(30 * time.Second)
			c.net.Reconnect(c.founders[2])
			advance(17 * time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runCorruptibleWith(t, oneSegmentWithoutWAL, func(t *testing.T, c *corruptible) {
				advance(3 * time.Second) // every node records that the topic is committed
				c.produce(1)
				c.net.Isolate(c.founders[2])
				c.produceNewest()
				c.crashAll(true)
				corruptNewest(t, c.fs[0], diskCorruptions["lost write"], true)
				c.startUnlessCorrupt(0, 2)()
				advance(4 * time.Second)
				meanwhile(c)
				c.startUnlessCorrupt(1)()
				c.produce(1) // fails unless it gets the offset after the newest record
			})
		})
	}
}

func oneSegmentWithoutWAL(cfg *Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }

// loseMetadataEntry creates a topic on the leader, and then cuts the power of a follower whose disk
// corrupts that entry.
func (c *corruptible) loseMetadataEntry(t *testing.T, leader, follower int) {
	t.Helper()
	c.createOn("newest", nil, leader)
	synctest.Wait()
	c.powerOff(follower, rand.New(rand.NewPCG(1, 1)))
	files := filesOf(t, c.fs[follower], metadataGroup, ".log")
	rewriteFile(t, c.fs[follower], files[len(files)-1], func(b []byte) []byte {
		b[bytes.Index(b, []byte("newest"))] ^= 1
		return b
	})
}

func TestMetadataFollowerThatLostEntriesCatchesUp(t *testing.T) {
	t.Parallel()
	runCorruptibleWith(t, oneSegmentWithoutWAL, func(t *testing.T, c *corruptible) {
		leader, follower, _ := c.roles()
		c.loseMetadataEntry(t, leader, follower)
		if err := c.start(follower); err != nil {
			t.Fatal(err)
		}
		c.awaitTopic(follower, "newest")
		if c.logs[follower].Count("commit index is past the end of the log") == 0 {
			t.Error("the follower has lost no entry")
		}
	})
}
