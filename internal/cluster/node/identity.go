package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// openIdentity loads or creates this node's identity and starts serving bootstrap requests.
func (n *Node) openIdentity(ctx context.Context) error {
	if n.dir.Identity != nil {
		return nil // this is a retry after a full disk
	}
	cfg := bootstrap.IdentityConfig{
		FS: n.env.FS, Dir: n.cfg.Dir, Random: n.env.Random, Founders: n.cfg.Founders, Join: n.cfg.Join, Node: uint32(n.cfg.NodeID),
		ClusterID: n.cfg.ClusterID, Version1: n.cfg.Version1, Admit: admitter{n}.admit, Logger: n.env.Logger, OnWaiting: n.reportWaiting,
	}
	listening := make(chan struct{}) // a request can arrive before Listen has returned
	if began := monotonic.Now(); !n.cfg.NewAddresses {
		cfg.MayFound = func() standing.Decision {
			<-listening
			return n.decide(standing.Listened{For: monotonic.Since(began), Dialers: n.cluster.listener.Dialers(), Founders: n.cfg.Founders})
		}
	}
	if n.cfg.PeerListener != nil {
		cfg.Self = n.cfg.PeerAddress
	} else if len(cfg.Founders)+len(cfg.Join) > 0 {
		return fmt.Errorf("%w: no peer listener", bootstrap.ErrFounders)
	}
	if n.dir.HasLostIdentity() {
		return n.errIdentityLost()
	}
	identity, err := bootstrap.OpenIdentity(cfg)
	if err != nil {
		return err
	}
	n.dir.Identity = identity
	if n.cfg.PeerListener == nil {
		return nil
	}
	n.cluster.listener = transport.Listen(n.cfg.PeerListener, n.cfg.PeerTLS, n.env.Logger, identity.HandleRequest)
	close(listening)
	_, err = n.pass(ctx, "waiting for the nodes to join", nil, func(time.Duration) (standing.Evidence, error) {
		return identity.ProbeSeeds(ctx, n.sendBootstrapQuery)
	})
	return err
}

func (n *Node) sendBootstrapQuery(ctx context.Context, address string, request []byte) ([]byte, error) {
	return transport.BootstrapQuery(ctx, n.cfg.PeerTLS.Dialer(n.env.Dial), address, request)
}

// newIdentity creates the cluster, alone or with the other founders, or gets this node admitted to
// an existing one.
func (n *Node) newIdentity(ctx context.Context) (statefile.NodeIdentity, error) {
	defer n.reportWaiting("")
	if l := n.cluster.listener; l != nil {
		l.SetBlank(true)
		defer l.SetBlank(false)
	}
	identity := n.dir.Identity
	err := identity.Bootstrap(ctx, n.sendBootstrapQuery)
	n.cluster.started = monotonic.Now() // the wait for the cluster is no slowStart
	result := statefile.NodeIdentity{Cluster: identity.Origin(), Node: identity.Node()}
	if err == nil && !identity.Bootstrapped() { // a single node at version 1
		if _, err := io.ReadFull(n.env.Random, result.Cluster[:]); err != nil {
			return result, fmt.Errorf("generate cluster ID: %w", err)
		}
	}
	return result, err
}

// verifyIdentityOrClose calls adoptIdentity, and closes the state file if that fails.
func (n *Node) verifyIdentityOrClose() error {
	err := n.adoptIdentity(n.dir.Identity)
	if err != nil {
		err = errors.Join(err, n.dir.State.Close())
		n.dir.State = nil
	}
	return err
}

// adoptIdentity checks that the state file matches the identity, takes the peers from the identity,
// and marks it as started.
func (n *Node) adoptIdentity(identity *bootstrap.Identity) error {
	stored := n.dir.State.Node()
	switch {
	case !identity.Bootstrapped() && stored.Node == firstNode:
		return nil // a single node at version 1
	case !identity.Bootstrapped():
		return n.errIdentityLost()
	case stored.Cluster != identity.Origin() || stored.Node != identity.Node():
		return fmt.Errorf("%w: the state file in %s belongs to node %d of cluster %s, but the identity file to node %d of cluster %s",
			datadir.ErrCorrupt,
			n.cfg.Dir, stored.Node, bootstrap.FormatClusterID(stored.Cluster), identity.Node(), bootstrap.FormatClusterID(identity.Origin()))
	}
	n.cluster.peers = nil
	for _, p := range identity.Peers() {
		n.cluster.peers = append(n.cluster.peers, transport.Peer{ID: transport.NodeID(p.Node), Address: p.Address, Disk: p.Disk, Admitted: p.Admitted})
	}
	return identity.MarkStarted()
}

func (n *Node) errIdentityLost() error {
	return fmt.Errorf("%w: %s has lost its identity file", datadir.ErrCorrupt, n.cfg.Dir)
}

// seeds returns the configured addresses at which other nodes of the cluster may listen.
func (n *Node) seeds() []string {
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(n.cfg.Founders, n.cfg.Join))))
	return slices.DeleteFunc(all, func(address string) bool { return address == n.cfg.PeerAddress })
}
