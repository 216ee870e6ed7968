package node

import (
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A node that has lost its identity file is corrupt with any flags, and not a single node with the
// wrong ones.
func TestClusterNodeWithoutIdentityFileIsCorrupt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.stopAll()
		for i, address := range c.founders {
			disk := c.fs[i].(*memfs.FS)
			if err := disk.Remove(config.Dir + "/identity"); err != nil {
				t.Fatal(err)
			}
			for _, flags := range []Config{
				{PeerAddress: address, Founders: c.founders},
				{PeerAddress: address, Join: c.founders},
				{PeerAddress: address, Join: c.founders, NodeID: int32(i) + 1},
			} {
				c.launch(disk.KillClone(), flags).wantError(datadir.ErrCorrupt, "lost its identity file")
			}
		}
	})
}
