package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// openIdentity loads or creates this founder's identity and starts serving bootstrap requests.
// Without Config.Founders it checks that the directory is not a founder's.
func (n *Node) openIdentity() error {
	if len(n.cfg.Founders) == 0 {
		return bootstrap.CheckStandalone(n.env.FS, n.cfg.Dir)
	}
	if n.cfg.PeerListener == nil {
		return fmt.Errorf("%w: no peer listener", bootstrap.ErrFounders)
	}
	if n.cluster.identity != nil {
		return nil // this is a retry after a full disk
	}
	identity, err := bootstrap.OpenIdentity(bootstrap.IdentityConfig{
		FS: n.env.FS, Dir: n.cfg.Dir, Random: n.env.Random, Self: n.cfg.PeerAddress, Founders: n.cfg.Founders, Logger: n.env.Logger,
		OnWaiting: func(missing string) { n.reportWaiting("waiting for the founders of the cluster: " + missing) },
	})
	if err != nil {
		return err
	}
	n.cluster.identity = identity
	n.cluster.listener = transport.Listen(n.cfg.PeerListener, n.env.Logger, identity.HandleRequest)
	return nil
}

// newIdentity bootstraps the cluster, alone or with the other founders.
func (n *Node) newIdentity(ctx context.Context) (raftlog.NodeIdentity, error) {
	identity := n.cluster.identity
	if identity == nil {
		standalone := raftlog.NodeIdentity{Node: firstNode}
		if _, err := io.ReadFull(n.env.Random, standalone.Cluster[:]); err != nil {
			return standalone, fmt.Errorf("generate cluster ID: %w", err)
		}
		return standalone, nil
	}
	defer n.reportWaiting("")
	err := identity.Bootstrap(ctx, func(ctx context.Context, address string, request []byte) ([]byte, error) {
		return transport.BootstrapQuery(ctx, n.env.Dial, address, request)
	})
	return raftlog.NodeIdentity{Cluster: identity.Cluster(), Node: identity.Node()}, err
}

// verifyIdentityOrClose calls adoptIdentity on a founder, and closes the state file if that fails.
func (n *Node) verifyIdentityOrClose() error {
	if n.cluster.identity == nil {
		return nil
	}
	err := n.adoptIdentity(n.cluster.identity)
	if err != nil {
		err = errors.Join(err, n.state.Close())
		n.state = nil
	}
	return err
}

// adoptIdentity checks that the state file matches the identity, takes the peers from the identity,
// and marks it as started.
func (n *Node) adoptIdentity(identity *bootstrap.Identity) error {
	if stored := n.state.Node(); stored.Cluster != identity.Cluster() || stored.Node != identity.Node() {
		return fmt.Errorf("%w: the state file in %s belongs to node %d of cluster %s, but the identity file to node %d of cluster %s",
			ErrCorrupt,
			n.cfg.Dir, stored.Node, bootstrap.FormatClusterID(stored.Cluster), identity.Node(), bootstrap.FormatClusterID(identity.Cluster()))
	}
	n.cluster.founders = []int32{int32(identity.Node())}
	n.cluster.peers = nil
	for _, f := range identity.Peers() {
		n.cluster.peers = append(n.cluster.peers, transport.Peer{ID: transport.NodeID(f.Node), Address: f.Address, Disk: f.Disk})
		n.cluster.founders = append(n.cluster.founders, int32(f.Node))
	}
	slices.Sort(n.cluster.founders)
	return identity.MarkStarted()
}

// admitted returns the first incarnation of a replica ID that this disk may open.
func (n *Node) admitted() uint32 { return 1 }

// initialMetadataVoters returns the nodes in the metadata group's initial snapshot, ascending.
func (n *Node) initialMetadataVoters() []int32 {
	if n.cluster.founders == nil {
		return []int32{firstNode}
	}
	return n.cluster.founders
}
