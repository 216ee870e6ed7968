package node

import "github.com/oncemq/oncemq/internal/cluster/transport"

// ServesAsFollower reports whether consumers should read from a node's followers: the node is
// available, is neither drained nor shutting down, and its reads do not hang. Release 0.1.0 would
// send every consumer back to the leader.
//
// A peer is avoided for its whole probation, so that no consumer is sent to a node that rejects it.
func (n *Node) ServesAsFollower(node int32) bool {
	switch {
	case !n.cluster.multiNode() || n.avoidsLeadership(node):
		return false
	case node == n.NodeID():
		return !n.draining.Load() && !n.reads.failing.Load()
	}
	peer := transport.NodeID(node)
	status, recent := n.peers.recent(peer)
	return n.Available(node) && !n.leaders.Draining(uint32(node)) && (!recent || !status.ReadsHung) &&
		n.cluster.transport.Protocol(peer) >= transport.Protocol2
}
