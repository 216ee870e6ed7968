package node

import "github.com/oncemq/oncemq/internal/cluster/transport"

// ServesAsFollower reports whether consumers should read from a node's followers: the node is
// available, is neither drained nor shutting down, and its reads do not hang.
//
// A peer is avoided for its whole probation, so that no consumer is sent to a node that rejects it.
func (n *Node) ServesAsFollower(node int32) bool {
	switch {
	case !n.cluster.multiNode() || n.avoidsLeadership(node):
		return false
	case node == n.NodeID():
		return !n.draining.Load() && !n.reads.failing.Load()
	}
	status, recent := n.peers.recent(transport.NodeID(node))
	return n.Available(node) && !n.leaders.Draining(uint32(node)) && (!recent || !status.ReadsHung)
}
