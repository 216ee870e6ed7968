package node

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// Renewing a lease takes up to three round trips of the metadata leader: the call, the ReadIndex round
// in flight, and the next one. With round trips of 900 ms, for example, the other nodes would lose their
// leases and reject writes, while the leader's heartbeats still prevent an election.
//
// The metadata group therefore avoids slow links where it can. If a third node has fast links to both
// ends, it relays the messages. Otherwise a majority with fast links ignores the slow leader, and elects
// another. If all links are slow, nothing changes, because no other leader would do better.

// hasFastLink reports whether a node is this one, or is connected by a link that is not slow.
func (n *Node) hasFastLink(node int32) bool {
	return n.Up(node) && !n.cluster.transport.Slow(transport.NodeID(node))
}

// fastRelayFor returns a node that has fast links to this one and to target.
func (n *Node) fastRelayFor(target transport.NodeID) (via transport.NodeID, ok bool) {
	for _, p := range n.peerList() {
		status, recent := n.peers.recent(p.ID)
		if recent && slices.Contains(status.Connected, target) && !slices.Contains(status.Slow, target) && n.hasFastLink(int32(p.ID)) {
			return p.ID, true
		}
	}
	return 0, false
}

// tooSlowToLead reports whether every route to a peer is slow, and a majority of the metadata group can
// do without it.
func (n *Node) tooSlowToLead(peer transport.NodeID) bool {
	if !n.metadataOpen.Load() || !n.cluster.transport.Slow(peer) {
		return false
	}
	_, relayed := n.fastRelayFor(peer)
	return !relayed && n.reachesQuorum(n.hasFastLink)
}

// claimsLeadership reports whether a Raft message keeps its sender the leader, or starts its election.
func claimsLeadership(m *pb.Message) bool {
	t := m.GetType()
	return t == pb.MsgHeartbeat || t == pb.MsgApp || t == pb.MsgPreVote
}
