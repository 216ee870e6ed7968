package node

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// raftInbox delivers Raft messages, and the fate of those that were sent, to the local replicas.
type raftInbox struct {
	self            int32
	members         *localreplicas.Members
	mustFinalizeFor func(transport.NodeID) bool
	via             func(transport.NodeID) (transport.NodeID, bool)
}

func (n *Node) newRaftInbox() *raftInbox {
	return &raftInbox{self: n.NodeID(), members: n.members, mustFinalizeFor: n.mustFinalizeFor, via: n.relay.Via}
}

// Message implements transport.Handler. It drops a message if the replica is not open here, the
// sender is not on the node that sent it, or this node must be finalized first. Raft resends
// whatever still matters.
func (in *raftInbox) Message(from transport.NodeID, group raftid.Group, m *pb.Message) {
	if raftid.Replica(m.GetFrom()).Node() != int32(from) || in.mustFinalizeFor(from) {
		return
	}
	if r, ok := in.members.Addressee(group, raftid.Replica(m.GetTo())); ok {
		r.Receive(m)
	}
}

// Unreachable implements transport.Handler.
func (in *raftInbox) Unreachable(node transport.NodeID) {
	in.members.Scheduler.Unreachable(uint32(node))
	_, relayed := in.via(node)
	if r, ok := in.members.Get(metadataGroup); ok && !relayed && r.Leadership().Leader.Node() == in.self {
		r.ReportUnreachable(uint32(node))
	}
}

// SnapshotSent implements transport.Handler.
func (in *raftInbox) SnapshotSent(group raftid.Group, to raftid.Replica, ok bool) {
	if r, known := in.members.Get(group); known {
		r.ReportSnapshot(to, ok)
	}
}
