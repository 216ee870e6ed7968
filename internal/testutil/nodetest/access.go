package nodetest

import (
	"iter"
	"slices"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// IDs returns the node IDs from first to last, including both.
func IDs(first int32, last int) (ids []int32) {
	for id := first; int(id) <= last; id++ {
		ids = append(ids, id)
	}
	return ids
}

// NthNode returns the ID at a position in the endless sequence 1, 2, ..., count, 1, 2, ...
// Position 0 is node 1.
func NthNode(position, count int) int32 { return int32(position%count) + 1 }

// NextOfThree returns the node after id in a cluster of three. Node 1 follows node 3.
func NextOfThree(id int32) int32 { return id%3 + 1 }

// OtherTwo returns the other nodes of a cluster of three, starting with NextOfThree.
func OtherTwo(id int32) (next, last int32) { return NextOfThree(id), NextOfThree(NextOfThree(id)) }

// ThirdNode returns the node of a cluster of three that is neither a nor b.
func ThirdNode(a, b int32) int32 { return 1 + 2 + 3 - a - b }

// Size returns the number of nodes, running or not.
func (c *Cluster) Size() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.nodes)
}

// IDs returns the IDs of all nodes, running or not.
func (c *Cluster) IDs() []int32 { return IDs(1, c.Size()) }

// Node returns a node, or nil if it is stopped. Other goroutines may start and stop it meanwhile.
func (c *Cluster) Node(id int32) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id-1]
}

// Set replaces a node and returns the previous one.
func (c *Cluster) Set(id int32, n *Node) (before *Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	before = c.nodes[id-1]
	c.nodes[id-1] = n
	return before
}

// All yields each ID with its node, which is nil if it is stopped.
func (c *Cluster) All() iter.Seq2[int32, *Node] { return byID(c, c.Node) }

// Nodes returns the nodes with these IDs, or all without IDs. A stopped node is nil.
func (c *Cluster) Nodes(ids ...int32) (nodes []*Node) {
	if len(ids) == 0 {
		ids = c.IDs()
	}

	for _, id := range ids {
		nodes = append(nodes, c.Node(id))
	}
	return nodes
}

// Running returns the nodes that are not stopped, by ascending ID.
func (c *Cluster) Running() []*Node {
	return slices.DeleteFunc(c.Nodes(), func(n *Node) bool { return n == nil })
}

// ShrinkTo forgets the nodes after the first count, which must be stopped.
func (c *Cluster) ShrinkTo(count int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = c.nodes[:count]
	c.disks = c.disks[:count]
}

// Founders returns the peer addresses of all founders, for Config.Founders or Config.Join.
func (c *Cluster) Founders() []string { return slices.Clone(c.founders) }

// SetFounders replaces the peer addresses of a stopped cluster. With none, the only node runs without
// a peer listener.
func (c *Cluster) SetFounders(addresses []string) {
	c.founders = addresses
	if len(addresses) == 0 {
		c.founders = []string{""}
	}
}

// Address returns a founder's peer address.
func (c *Cluster) Address(id int32) string { return c.founders[id-1] }

// Addresses returns the peer addresses of some founders.
func (c *Cluster) Addresses(ids ...int32) (addresses []string) {
	for _, id := range ids {
		addresses = append(addresses, c.Address(id))
	}
	return addresses
}

// Disk returns a node's file system.
func (c *Cluster) Disk(id int32) vfs.FS { return c.disks[id-1] }

// SetDisk gives a node another file system for its next start.
func (c *Cluster) SetDisk(id int32, fs vfs.FS) { c.disks[id-1] = fs }

// Disks yields each ID with its node's file system.
func (c *Cluster) Disks() iter.Seq2[int32, vfs.FS] { return byID(c, c.Disk) }

// Boot returns the boot ID of a node's machine.
func (c *Cluster) Boot(id int32) byte { return c.boots[id-1] }

// SetBoot sets the boot ID that a node finds at its next start.
func (c *Cluster) SetBoot(id int32, boot byte) { c.boots[id-1] = boot }

// Reboot makes a node find at its next start that its machine has restarted.
func (c *Cluster) Reboot(id int32) { c.boots[id-1]++ }

// Clock returns a node's wall clock.
func (c *Cluster) Clock(id int32) *SkewedClock { return &c.clocks[id-1] }

// CollectLogs gives each node an empty Log, which it writes from its next Start on.
func (c *Cluster) CollectLogs() { c.logs = make([]logtest.Buffer, c.Size()) }

// Log returns what a node has logged. CollectLogs must have been called.
func (c *Cluster) Log(id int32) *logtest.Buffer { return &c.logs[id-1] }

func byID[V any](c *Cluster, get func(int32) V) iter.Seq2[int32, V] {
	return func(yield func(int32, V) bool) {
		for _, id := range c.IDs() {
			if !yield(id, get(id)) {
				return
			}
		}
	}
}
