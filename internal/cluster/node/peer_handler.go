package node

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// peerHandler passes the events of the transport on. Only call may block.
type peerHandler struct {
	*raftInbox
	up       func(node transport.NodeID, process uint64)
	down     func(transport.NodeID)
	notified func(from transport.NodeID, kind uint8, body []byte)
	call     func(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error)
}

func (n *Node) newPeerHandler() *peerHandler {
	return &peerHandler{
		raftInbox: n.newRaftInbox(),
		up:        n.peerUp,
		down:      n.peerDown,
		notified:  n.peerNotified,
		call:      n.peerCalled,
	}
}

func (h *peerHandler) Up(node transport.NodeID, process uint64) { h.up(node, process) }

func (h *peerHandler) Down(node transport.NodeID) { h.down(node) }

func (h *peerHandler) Notified(from transport.NodeID, kind uint8, body []byte) {
	h.notified(from, kind, body)
}

func (h *peerHandler) Call(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	return h.call(ctx, from, method, body)
}

// peerUp tells the parts that a peer has connected.
func (n *Node) peerUp(node transport.NodeID, process uint64) {
	n.leaders.RequestFullSync(uint32(node))
	n.faults.PeerUp(node)
	n.repair.repairer.PeerUp()
	n.balancer.Connected(node, process)
	n.peers.Wake(node)
	n.peerFile.Wake() // it may have a new address or disk
}

// peerDown tells the parts that a peer is gone.
func (n *Node) peerDown(node transport.NodeID) {
	n.leaders.NodeDown(uint32(node))
	n.leaders.SetDraining(uint32(node), false) // its next process is not draining
	n.members.Scheduler.NodeDown(uint32(node))
	if r, ok := n.members.Get(metadataGroup); ok {
		r.ReportNodeDown(uint32(node))
	}
}

// peerNotified passes a one-way message to its part. Kinds that no part knows come from newer
// versions, and are ignored.
func (n *Node) peerNotified(from transport.NodeID, kind uint8, body []byte) {
	var err error
	switch kind {
	case peercall.NotifyLeaders:
		n.leading.gossip.Receive(uint32(from), body)
	case peercall.NotifyDraining:
		n.events.Info("peer is shutting down", "peer", from)
		n.leaders.SetDraining(uint32(from), true)
	case peercall.NotifyRelayedLeaders:
		n.leading.gossip.ReceiveRelayed(body)
	case peercall.NotifyStatusChanged:
		n.peers.Wake(from)
		n.peerFile.Wake() // if it has just started, it has advanced its state sequence
		n.balancer.Wake()
	case peercall.NotifyFaults:
		n.faults.Receive(uint32(from), body)
	case peercall.NotifyRaftMessage:
		if !n.mustFinalizeFor(from) {
			n.relay.Receive(body)
		}
	default:
		err = n.cfg.Calls.Receive(int32(from), kind, body)
	}
	if err != nil {
		n.events.Warn("ignoring peer message in an unknown format", "peer", from, "error", err)
	}
}

// peerCalled responds to a peer's call, also while this node starts.
func (n *Node) peerCalled(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	// These need no metadata. A peer's start may depend on them, so they must not wait for this one.
	switch method {
	case peercall.LendEntries, peercall.LendSnapshot:
		return n.lender().Serve(method, body)
	case peercall.CanFinalize:
		return peercall.EncodeVersion(metadata.VersionMax), nil
	case peercall.Finalize:
		version, err := peercall.DecodeVersion(body)
		if err != nil {
			return nil, err
		}
		return nil, n.finalizeIdentity(version)
	}

	if !n.metadataOpen.Load() { // starting or shutting down
		if method == peercall.MetadataEnd {
			return n.serveOrder()
		}
		return nil, metaclient.ErrNoLeader
	}
	if peercall.HasOwnTimeout(method, body) {
		return n.serve(ctx, from, method, body)
	}

	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout)
	defer cancel()
	return n.serve(ctx, from, method, body)
}
