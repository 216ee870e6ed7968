//go:build integration

package partialfailure

import (
	"errors"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// packetBytesMax is the largest write that passes LoseLargePackets. It is above a real MTU because
// the proxy of a busy machine reads several small writes together.
const packetBytesMax = 8 << 10

// diskFault is a rule on one node's disk.
type diskFault struct {
	c    *cluster
	node int
	id   faultdisk.RuleID
}

// Inject adds a rule to a node's disk. It lasts until End, also across restarts. The node may be
// running or not, but must not be frozen.
func (c *cluster) Inject(node int, rule faultdisk.Rule) diskFault {
	c.t.Helper()
	id, err := c.Disks[node].Add(rule)
	c.Must(err)
	return diskFault{c, node, id}
}

// Hits returns the number of operations of the running process that the rule has matched.
func (f diskFault) Hits() int64 {
	f.c.t.Helper()
	return f.c.DiskStats(f.node).Hits[f.id]
}

// AwaitHit waits until the rule has matched an operation.
func (f diskFault) AwaitHit() {
	f.c.t.Helper()
	f.c.Await("the disk fault to take effect", func() error {
		if f.Hits() == 0 {
			return errors.New("no operation has matched")
		}
		return nil
	})
}

// End removes the rule and releases the operations that it holds.
func (f diskFault) End() {
	f.c.t.Helper()
	f.c.Must(f.c.Disks[f.node].Remove(f.id))
}

// DiskStats returns the disk statistics of a running node.
func (c *cluster) DiskStats(node int) faultdisk.Stats {
	c.t.Helper()
	stats, err := c.Disks[node].Stats()
	c.Must(err)
	return stats
}

// LoseLargePackets makes the links from one node to others lose writes above packetBytesMax, until
// Links.Heal.
func (c *cluster) LoseLargePackets(from int, to ...int) {
	for _, node := range to {
		c.Links.Set(from, node, brokerproc.Condition{PacketBytesMax: packetBytesMax})
	}
}
