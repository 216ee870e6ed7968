package node

import "github.com/oncemq/oncemq/internal/cluster/transport"

// ServesAsFollower reports whether a peer is available, is not shutting down, and serves fetches
// from its followers. Release 0.1.0 would send every consumer back to the leader.
func (n *Node) ServesAsFollower(node int32) bool {
	return n.cluster.multiNode() && n.Available(node) && !n.leaders.Draining(uint32(node)) &&
		n.cluster.transport.Protocol(transport.NodeID(node)) >= transport.Protocol2
}
