package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// ErrCannotFinalize means that Finalize changed nothing, because a node is not ready for it.
var ErrCannotFinalize = clienterr.New("nothing was changed")

// Finalize is FinalizeTo with the highest version that this release supports.
func (n *Node) Finalize(ctx context.Context, without []int32) error {
	return n.FinalizeTo(ctx, metadata.VersionMax, without)
}

// FinalizeTo raises the cluster version, after which no node can return to a release without it. It
// does nothing at that version. All nodes must be connected and support the version, except for a
// minority in without, which follow when they next connect. Nodes whose disks a recovery has retired
// do not count. After any error but ErrCannotFinalize, some nodes may be finalized; calling
// FinalizeTo again, on any node, completes the change.
//
// After the commit, it waits until no node accepts writes at the old version. That takes up to 5.5 s
// after a node has become unreachable.
func (n *Node) FinalizeTo(ctx context.Context, version metadata.Version, without []int32) error {
	if err := n.client.ConfirmRetrying(ctx); err != nil {
		return err
	}
	if n.metadata.View().Version() >= version {
		return nil
	}
	peers, err := n.checkFinalize(ctx, version, without)
	if err != nil {
		return err
	}
	if err := n.finalizeIdentity(version); err != nil {
		return err
	}
	if err := n.finalizePeers(ctx, version, peers); err != nil {
		return fmt.Errorf("%w; %w", err, clienterr.New("run `oncemq cluster finalize` again"))
	}
	if err := n.commitVersion(ctx, version); err != nil || !n.cluster.multiNode() {
		return err
	}
	// Leaders choose what they write by the version, so later batches must find it on every node.
	return n.awaitBarrier(ctx, monotonic.Now().Add(barrierDelay), errVersionPending)
}

var errVersionPending = clienterr.New("the cluster is finalized, but an unreachable node may not know it yet")

// finalizePeers raises the identities of the ready nodes. It must succeed before the version is
// committed, because a node that gets the entry must not be rolled back any more.
func (n *Node) finalizePeers(ctx context.Context, version metadata.Version, ready []transport.NodeID) error {
	for _, node := range ready {
		if _, err := n.Call(ctx, int32(node), peercall.Finalize, peercall.EncodeVersion(version)); err != nil {
			return fmt.Errorf("%w: %w", clienterr.New("node %d was not finalized", node), err)
		}
	}
	return n.checkSkippedNodes(ctx, ready) // one may have connected meanwhile
}

// checkSkippedNodes fails if a node that is not ready may be connected to one that is.
// Only a handshake tells a skipped node that its peer is finalized, so it must have no connection
// from before that.
func (n *Node) checkSkippedNodes(ctx context.Context, ready []transport.NodeID) error {
	skipped := slices.DeleteFunc(slices.Clone(n.Peers()), func(p transport.Peer) bool { return slices.Contains(ready, p.ID) })
	if len(skipped) == 0 {
		return nil
	}
	running, err := n.RunningNodes(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", clienterr.New("cannot tell whether node %d is still connected to the cluster", skipped[0].ID), err)
	}
	for _, p := range skipped {
		if running[int32(p.ID)] {
			return clienterr.New("node %d does not respond to node %d, but is still connected to the cluster; "+
				"stop it, upgrade it, or repair its links", p.ID, n.NodeID())
		}
	}
	return nil
}

// checkFinalize asks all other nodes whether they can be finalized, and returns those that can.
func (n *Node) checkFinalize(ctx context.Context, version metadata.Version, without []int32) (ready []transport.NodeID, err error) {
	reject := func(format string, args ...any) error {
		return fmt.Errorf("%w: %w", ErrCannotFinalize, clienterr.New(format, args...))
	}
	peers := n.peersWithDisks()
	for _, node := range without {
		if _, listed := n.Topics().Node(node); !listed && !slices.Contains(n.dir.Founders(), node) {
			return nil, reject("--without names node %d, which is not in the cluster", node)
		}
	}
	for _, p := range peers {
		node := p.ID
		var supported metadata.Version
		response, err := n.Call(ctx, int32(node), peercall.CanFinalize, nil)
		if err == nil {
			supported, err = peercall.DecodeVersion(response)
		}

		switch {
		case err == nil && supported < version:
			return nil, reject("node %d does not support cluster version %d; upgrade it first", node, version)
		case err == nil:
			ready = append(ready, node)
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case !slices.Contains(without, int32(node)):
			return nil, reject("node %d does not respond to node %d; start or upgrade it, or skip it with --without %[1]d", node, n.NodeID())
		}
	}
	if len(ready)+1 <= (len(peers)+1)/2 {
		return nil, reject("only %d of %d nodes respond, and a majority must", len(ready)+1, len(peers)+1)
	}
	if err := n.checkSkippedNodes(ctx, ready); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCannotFinalize, err)
	}
	return ready, nil
}

// peersWithDisks returns the peers without those whose disk was retired. Such a node has no data that
// an older release could open, and no vote. Its next disk learns the version as a joining node does.
func (n *Node) peersWithDisks() []transport.Peer {
	return slices.DeleteFunc(slices.Clone(n.Peers()), func(p transport.Peer) bool {
		member, _ := n.Topics().Node(int32(p.ID))
		return member.Loss != ""
	})
}

// finalizeIdentity makes the releases without a version reject this data directory, and tells the
// peers so.
func (n *Node) finalizeIdentity(version metadata.Version) error {
	if version > metadata.VersionMax { // this node may have been rolled back since it was asked
		return fmt.Errorf("node %d does not support cluster version %d", n.NodeID(), version)
	}
	if n.dir.Identity.Version() < version {
		if err := n.dir.Identity.Finalize(version, n.dir.State.Node().Cluster, n.env.Random); err != nil {
			return fmt.Errorf("finalize node %d: %w", n.NodeID(), err)
		}
		n.env.Logger.Info("finalized the data directory; releases without this cluster version can no longer open it", "cluster_version", version)
	}
	if n.cluster.transport != nil {
		n.cluster.transport.RequireProtocol(uint16(version))
	}
	return nil
}

// mustFinalizeFor reports whether a peer is finalized to a higher version. This node must then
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
	if err := n.finalizeIdentity(metadata.Version(n.cluster.transport.PeerRequires(node))); err != nil {
		n.events.Error("failed to finalize the data directory; retrying", "error", err)
	}
}

// commitVersion commits a version. A cluster at version 1 also gets the founders' disks and addresses.
func (n *Node) commitVersion(ctx context.Context, version metadata.Version) error {
	command := &metadata.Finalize{Version: version}
	if n.Topics().Version() == metadata.Version1 {
		command.Founders = n.dir.Identity.Founders()
	}
	if err := n.client.Execute(ctx, command); err != nil {
		return fmt.Errorf("commit cluster version: %w", err)
	}
	return nil
}
