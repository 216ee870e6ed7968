package node

import (
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// A leader whose partitions are idle notices that its disk's writes hang or fail.
func TestProbeMovesIdleLeadership(t *testing.T) {
	t.Parallel()
	runCorruptible(t, func(t *testing.T, c *corruptible) {
		faults := new(errfs.Faults)
		c.stop(0)
		c.fs[0] = errfs.Wrap(c.fs[0], faults)
		if err := c.start(0); err != nil {
			t.Fatal(err)
		}
		for _, fault := range []errfs.Fault{{Hang: true}, {Errno: syscall.EIO}} {
			c.awaitLeader(0)
			advance(10 * time.Second)
			fault.Kinds, fault.Path = []errfs.Kind{errfs.OpSyncData}, probeName
			faults.Set(fault)
			c.awaitLeader(1, 2)
			if !c.nodes[0].RepairStats().WritesHung {
				t.Errorf("%v: leadership moved, but not because of the probe", fault)
			}
			faults.Set()
		}
		c.awaitLeader(0)
	})
}
