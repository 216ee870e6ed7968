package node

import (
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Node 2 has lost an entry that node 3 never got, and node 1 is gone. The two are no majority, because
// node 2 votes only for a log with that entry.
func TestReplicaThatLostEntriesCountsTowardNoMajority(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }
	runCorruptibleWith(t, oneSegment, func(t *testing.T, c *corruptible) {
		release := c.net.hold(c.founders[0], c.founders[2])
		c.produceNewest()
		disk := c.fs[1].(*memfs.FS).CrashClone(0, nil)
		c.kill(1)
		c.fs[1] = disk
		c.boots[1]++
		damageNewest(t, c.fs[1], diskDamages["lost write"], true)
		started := c.startUnlessCorrupt(1)
		eventually(t, "node 2 finds its loss", func() bool { return c.logs[1].count("commit index is past the end of the log") > 0 })
		c.kill(0)
		release()
		started()
		eventually(t, "the survivors are connected", func() bool { return c.nodes[1].Up(3) && c.nodes[1].MetadataCurrent() })
		c.recoverOn(1, "payments forced on 3 from 30", 1)
		c.awaitLeader(2)
	})
}
