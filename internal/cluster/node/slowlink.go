package node

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// replaceSlowLeaders asks a metadata leader on slow links for its leadership, until the node is closed.
//
// Renewing a lease takes up to three round trips of the leader: the call, the ReadIndex round in flight,
// and the next one. With round trips of 900 ms, for example, the other nodes would lose their leases and
// reject writes, while the leader's heartbeats still prevent an election. Ignoring those heartbeats would
// leave no leader at all whenever the others cannot elect one. A transfer that fails changes nothing.
func (n *Node) replaceSlowLeaders() {
	n.repeat(statusInterval, nil, func() {
		leader := n.MetadataLeader()
		if !n.wouldLeadFasterThan(leader) {
			return
		}
		n.events.Warn("metadata leader has slow links; requesting its leadership", "leader", leader)
		// The next round repeats a request that has failed.
		_, _ = n.callPeer(n.running, leader, callTransfer, transferRequest(metadataGroup, n.NodeID()))
	})
}

// wouldLeadFasterThan reports whether this node is in a majority of the metadata voters that have slow
// links to the leader and fast links to this node. Majorities overlap, so no other node then finds the
// same about this one, and the leadership does not move back and forth.
func (n *Node) wouldLeadFasterThan(leader transport.NodeID) bool {
	slow := n.cluster.transport.Slow
	return slow(leader) && slices.Contains(n.votingNodes(), n.NodeID()) && n.reachesQuorum(func(node int32) bool {
		status, recent := n.peers.recent(transport.NodeID(node))
		return node == n.NodeID() || recent && slices.Contains(status.Slow, leader) && n.Up(node) && !slow(transport.NodeID(node))
	})
}
