package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
)

// ErrCannotFinalize means that Finalize changed nothing, because a node is not ready for it.
var ErrCannotFinalize = clienterr.New("nothing was changed")

// Finalize raises the cluster to version 2, after which no node can return to release 0.1.0. It
// does nothing at that version. All nodes must be connected and run this release, except for a
// minority in without, which follow when they next connect. After any error but ErrCannotFinalize,
// some nodes may be finalized; calling Finalize again, on any node, completes the change.
func (n *Node) Finalize(ctx context.Context, without []int32) error {
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		return err
	}
	if n.metadata.View().Version() >= metadata.Version2 {
		return nil
	}
	peers, err := n.checkFinalize(ctx, without)
	if err != nil {
		return err
	}
	// No node may commit the version while one that gets the entry can still be rolled back.
	if err := n.finalizeIdentity(); err != nil {
		return err
	}
	for _, node := range peers {
		if _, err := n.Call(ctx, int32(node), peercall.Finalize, nil); err != nil {
			return fmt.Errorf("%w: %w", clienterr.New("node %d was not finalized; run `oncemq cluster finalize` again", node), err)
		}
	}
	if node := n.connectedSkippedNode(ctx, peers); node != 0 {
		return clienterr.New("node %d has connected meanwhile; run `oncemq cluster finalize` again", node)
	}
	return n.commitVersion(ctx)
}

// connectedSkippedNode returns a node that is not ready but may be connected to one that is, or 0.
// Only a handshake tells a skipped node that its peer is finalized, so it must have no connection
// from before that.
func (n *Node) connectedSkippedNode(ctx context.Context, ready []transport.NodeID) int32 {
	if len(ready) == len(n.dir.Identity.Peers()) {
		return 0
	}
	running, err := n.RunningNodes(ctx)
	for _, p := range n.dir.Identity.Peers() {
		if !slices.Contains(ready, transport.NodeID(p.Node)) && (err != nil || running[int32(p.Node)]) {
			return int32(p.Node)
		}
	}
	return 0
}

// checkFinalize asks all other nodes whether they can be finalized, and returns those that can.
func (n *Node) checkFinalize(ctx context.Context, without []int32) (ready []transport.NodeID, err error) {
	reject := func(format string, args ...any) error {
		return fmt.Errorf("%w: %w", ErrCannotFinalize, clienterr.New(format, args...))
	}
	founders := n.dir.Founders()
	for _, node := range without {
		if !slices.Contains(founders, node) {
			return nil, reject("--without names node %d, but the nodes are 1 to %d", node, len(founders))
		}
	}
	for _, p := range n.dir.Identity.Peers() {
		node := transport.NodeID(p.Node)
		switch _, err := n.Call(ctx, int32(node), peercall.CanFinalize, nil); {
		case err == nil:
			ready = append(ready, node)
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case !slices.Contains(without, int32(node)):
			return nil, reject("node %d does not respond to node %d; start it, or skip it with --without %[1]d", node, n.NodeID())
		}
	}
	if len(ready)+1 <= len(founders)/2 {
		return nil, reject("only %d of %d nodes respond, and a majority must", len(ready)+1, len(founders))
	}
	if node := n.connectedSkippedNode(ctx, ready); node != 0 {
		return nil, reject("node %d does not respond to node %d, but is still connected to the cluster; stop it, or repair its links", node, n.NodeID())
	}
	return ready, nil
}

// finalizeIdentity makes release 0.1.0 reject this data directory, and tells the peers so.
func (n *Node) finalizeIdentity() error {
	if !n.dir.Identity.Finalized() {
		if err := n.dir.Identity.Finalize(n.dir.State.Node().Cluster); err != nil {
			return fmt.Errorf("finalize node %d: %w", n.NodeID(), err)
		}
		n.env.Logger.Info("finalized the data directory; release 0.1.0 can no longer open it", "cluster_version", metadata.Version2)
	}
	if n.cluster.transport != nil {
		n.cluster.transport.RequireProtocol(transport.Protocol2)
	}
	return nil
}

// requiredProtocol returns the value by which a handshake shows whether this node is finalized.
func (n *Node) requiredProtocol() uint16 {
	if n.dir.Identity.Finalized() {
		return transport.Protocol2
	}
	return transport.Protocol1
}

// mustFinalizeFor reports whether a peer is finalized and this node is not. This node must then
// take no entries from that peer: it can still be rolled back to a release that cannot read them.
// It does not block.
func (n *Node) mustFinalizeFor(node transport.NodeID) bool {
	return n.cluster.transport.PeerRequiresMore(node)
}

// followFinalizedPeer finalizes a node that Finalize skipped, once it meets a finalized peer.
func (n *Node) followFinalizedPeer(node transport.NodeID) {
	if !n.mustFinalizeFor(node) {
		return
	}
	if err := n.finalizeIdentity(); err != nil {
		n.events.Error("failed to finalize the data directory; retrying", "error", err)
	}
}

// commitVersion commits version 2 with the founders' disks and addresses.
func (n *Node) commitVersion(ctx context.Context) error {
	identity := n.dir.Identity
	founders := []metadata.Founder{{Node: n.NodeID(), Disk: identity.Disk(), Address: n.cfg.PeerAddress}}
	for _, p := range identity.Peers() {
		founders = append(founders, metadata.Founder{Node: int32(p.Node), Disk: p.Disk, Address: p.Address})
	}
	if err := n.client.Execute(ctx, &metadata.Finalize{Version: metadata.Version2, Founders: founders}); err != nil {
		return fmt.Errorf("commit cluster version: %w", err)
	}
	return nil
}

// settleVersion runs before the node registers. It commits the version of a cluster that was
// created at version 2, so that no client sees version 1.
func (n *Node) settleVersion(ctx context.Context) error {
	identity := n.dir.Identity
	switch version := n.metadata.View().Version(); {
	case version >= metadata.Version2 && !identity.Bootstrapped():
		return n.errIdentityLost()
	case version < metadata.Version2 && identity.CreatedFinalized() && n.dir.Identity.Admitted() == metadata.FirstIncarnation:
		return n.commitVersion(ctx)
	}
	return nil
}

// ErrNeedsVersion2 is the error of Open for Config.NeedsVersion2 at cluster version 1.
var ErrNeedsVersion2 = fmt.Errorf("%w; start without it until then", metadata.ErrNotFinalized)

// checkStartVersion fails with ErrNeedsVersion2 if the node's configuration needs more than
// the cluster's version. It runs before the node registers, because a registration with listeners
// needs version 2.
func (n *Node) checkStartVersion(ctx context.Context) error {
	if n.cfg.NeedsVersion2 == "" || n.Topics().Version() >= metadata.Version2 {
		return nil
	}
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		return fmt.Errorf("confirm the cluster version: %w", err)
	}
	if n.Topics().Version() >= metadata.Version2 {
		return nil
	}
	return fmt.Errorf("%s: %w", n.cfg.NeedsVersion2, ErrNeedsVersion2)
}

// rules returns the newest version of the deduplication rules that the cluster version allows.
func (n *Node) rules() uint16 {
	if n.Topics().Version() < metadata.Version2 {
		return dedupe.Rules1
	}
	return dedupe.Rules2
}
