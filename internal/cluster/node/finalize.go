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
	"github.com/oncemq/oncemq/internal/replication/dedupe"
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
	// No node may commit the version while one that gets the entry can still be rolled back.
	if err := n.finalizeIdentity(version); err != nil {
		return err
	}
	for _, node := range peers {
		if _, err := n.Call(ctx, int32(node), peercall.Finalize, peercall.EncodeVersion(version)); err != nil {
			return fmt.Errorf("%w: %w", clienterr.New("node %d was not finalized; run `oncemq cluster finalize` again", node), err)
		}
	}
	if node := n.connectedSkippedNode(ctx, peers); node != 0 {
		return clienterr.New("node %d has connected meanwhile; run `oncemq cluster finalize` again", node)
	}
	if err := n.commitVersion(ctx, version); err != nil || !n.cluster.multiNode() {
		return err
	}
	// Leaders choose what they write by the version, so later batches must find it on every node.
	return n.awaitBarrier(ctx, monotonic.Now().Add(barrierDelay), errVersionPending)
}

var errVersionPending = clienterr.New("the cluster is finalized, but an unreachable node may not know it yet")

// connectedSkippedNode returns a node that is not ready but may be connected to one that is, or 0.
// Only a handshake tells a skipped node that its peer is finalized, so it must have no connection
// from before that.
func (n *Node) connectedSkippedNode(ctx context.Context, ready []transport.NodeID) int32 {
	skipped := slices.DeleteFunc(slices.Clone(n.Peers()), func(p transport.Peer) bool { return slices.Contains(ready, p.ID) })
	if len(skipped) == 0 {
		return 0
	}
	running, err := n.RunningNodes(ctx)
	for _, p := range skipped {
		if err != nil || running[int32(p.ID)] {
			return int32(p.ID)
		}
	}
	return 0
}

// checkFinalize asks all other nodes whether they can be finalized, and returns those that can.
func (n *Node) checkFinalize(ctx context.Context, version metadata.Version, without []int32) (ready []transport.NodeID, err error) {
	reject := func(format string, args ...any) error {
		return fmt.Errorf("%w: %w", ErrCannotFinalize, clienterr.New(format, args...))
	}
	// A node whose disk was retired has no data that an older release could open, and no vote. Its
	// next disk learns the version as a joining node does.
	peers := slices.DeleteFunc(slices.Clone(n.Peers()), func(p transport.Peer) bool {
		member, _ := n.Topics().Node(int32(p.ID))
		return member.Loss != ""
	})
	for _, node := range without {
		if _, listed := n.Topics().Node(node); !listed && !slices.Contains(n.dir.Founders(), node) {
			return nil, reject("--without names node %d, which is not in the cluster", node)
		}
	}
	for _, p := range peers {
		node := p.ID
		switch supported, err := n.Call(ctx, int32(node), peercall.CanFinalize, nil); {
		case err == nil && peercall.DecodeVersion(supported) < version:
			return nil, reject("node %d does not support cluster version %d; upgrade it first", node, version)
		case err == nil:
			ready = append(ready, node)
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case !slices.Contains(without, int32(node)):
			return nil, reject("node %d does not respond to node %d; start it, or skip it with --without %[1]d", node, n.NodeID())
		}
	}
	if len(ready)+1 <= (len(peers)+1)/2 {
		return nil, reject("only %d of %d nodes respond, and a majority must", len(ready)+1, len(peers)+1)
	}
	if node := n.connectedSkippedNode(ctx, ready); node != 0 {
		return nil, reject("node %d does not respond to node %d, but is still connected to the cluster; stop it, or repair its links", node, n.NodeID())
	}
	return ready, nil
}

// finalizeIdentity makes the releases without a version reject this data directory, and tells the
// peers so.
func (n *Node) finalizeIdentity(version metadata.Version) error {
	if version > metadata.VersionMax { // this node may have been rolled back since it was asked
		return fmt.Errorf("node %d does not support cluster version %d", n.NodeID(), version)
	}
	if n.dir.Identity.Version() < version {
		if err := n.dir.Identity.Finalize(version, n.dir.State.Node().Cluster); err != nil {
			return fmt.Errorf("finalize node %d: %w", n.NodeID(), err)
		}
		n.env.Logger.Info("finalized the data directory; older releases can no longer open it", "cluster_version", version)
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
	if identity := n.dir.Identity; n.metadata.View().Version() == metadata.Version1 {
		command.Founders = []metadata.Founder{{Node: n.NodeID(), Disk: identity.Disk(), Address: n.cfg.PeerAddress}}
		for _, p := range identity.Peers() {
			command.Founders = append(command.Founders, metadata.Founder{Node: int32(p.Node), Disk: p.Disk, Address: p.Address})
		}
	}
	if err := n.client.Execute(ctx, command); err != nil {
		return fmt.Errorf("commit cluster version: %w", err)
	}
	return nil
}

// settleVersion runs before the node registers. It commits the version at which the cluster was
// created, so that no client sees version 1.
func (n *Node) settleVersion(ctx context.Context) error {
	identity := n.dir.Identity
	created := identity.Version() // read first: Finalize may raise it, and then ends CreatedFinalized
	switch version := n.metadata.View().Version(); {
	case version >= metadata.Version2 && !identity.Bootstrapped():
		return n.errIdentityLost()
	case version < metadata.Version2 && identity.CreatedFinalized() && n.dir.Identity.Admitted() == metadata.FirstIncarnation:
		return n.commitVersion(ctx, created)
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

// newestRules returns the newest version of the deduplication rules that the cluster version allows.
func newestRules(view *metadata.View) uint16 {
	switch {
	case view.Version() < metadata.Version2:
		return dedupe.Rules1
	case view.Version() < metadata.Version4:
		return dedupe.Rules2
	case view.Version() < metadata.Version6:
		return dedupe.Rules3
	}
	return dedupe.Rules4
}
