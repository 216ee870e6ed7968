package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// cluster is what a node has in a cluster of several. Of a cluster of one it is zero.
type cluster struct {
	identity  *bootstrap.Identity
	listener  *transport.Listener
	transport *transport.Transport
	peers     []transport.Peer // the other nodes
	founders  []int32          // all nodes, ascending; nil: this node alone
}

func (c *cluster) multiNode() bool { return len(c.peers) > 0 }

// openIdentity finds out which of the founders this node is, and answers the questions of the others from then on. A node
// without founders must not have been one.
func (n *Node) openIdentity() error {
	if len(n.cfg.Founders) == 0 {
		return bootstrap.CheckStandalone(n.env.FS, n.cfg.Dir)
	}
	if n.cfg.PeerListener == nil {
		return fmt.Errorf("%w: there is no listener for the other ones", bootstrap.ErrFounders)
	}
	if n.cluster.identity != nil {
		return nil // the disk was full behind this
	}
	identity, err := bootstrap.OpenIdentity(bootstrap.IdentityConfig{
		FS: n.env.FS, Dir: n.cfg.Dir, Random: n.env.Random, Self: n.cfg.PeerAddress, Founders: n.cfg.Founders, Logger: n.env.Logger,
	})
	if err != nil {
		return err
	}
	n.cluster.identity = identity
	n.cluster.listener = transport.Listen(n.cfg.PeerListener, n.env.Logger, identity.HandleRequest)
	return nil
}

// newIdentity founds the cluster, alone or together with the other founders.
func (n *Node) newIdentity(ctx context.Context) (raftlog.NodeIdentity, error) {
	identity := n.cluster.identity
	if identity == nil {
		standalone := raftlog.NodeIdentity{Node: firstNode}
		if _, err := io.ReadFull(n.env.Random, standalone.Cluster[:]); err != nil {
			return standalone, fmt.Errorf("draw cluster id: %w", err)
		}
		return standalone, nil
	}
	err := identity.Bootstrap(ctx, func(ctx context.Context, address string, request []byte) ([]byte, error) {
		return transport.BootstrapQuery(ctx, n.env.Dial, address, request)
	})
	return raftlog.NodeIdentity{Cluster: identity.Cluster(), Node: identity.Node()}, err
}

// confirmIdentity compares the state file, which is open, with who this node is among the founders. When it fails the file is
// closed again.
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

// checkIdentity demands that the state file is that of a founder, and takes over from him who the others are.
func (n *Node) adoptIdentity(identity *bootstrap.Identity) error {
	if stored := n.state.Node(); stored.Cluster != identity.Cluster() || stored.Node != identity.Node() {
		return fmt.Errorf("%w: the state file in %s is of node %d of cluster %s, its identity is node %d of cluster %s", ErrCorrupt,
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

// joinPeers lets the other nodes in and connects to them. From then on messages may arrive, for replicas that are not open
// yet too.
func (n *Node) joinPeers() {
	identity := n.state.Node()
	n.peers.init(n.cluster.peers)
	n.producerExpirationMin.Store(math.MaxInt64) // until the nodes have been asked
	n.cluster.transport = n.cluster.listener.Join(transport.Config{
		Cluster: identity.Cluster, Self: transport.NodeID(identity.Node), Disk: n.cluster.identity.Disk(), Peers: n.cluster.peers,
		Dial: n.env.Dial, Logger: n.env.Logger, Handler: peerHandler{n},
	})
	n.stopTicks = make(chan struct{})
	n.ticking.Go(func() { n.tick(n.stopTicks) })
	n.tasks.Go(n.gossip)
	for _, p := range n.cluster.peers {
		n.tasks.Go(func() { n.watchPeer(p.ID) })
	}
	if n.cfg.Settings.LeaderBalance {
		n.tasks.Go(n.balance)
	}
}

const (
	// waitingAfter is how long a start waits for a majority before it says so, and waitingAgain how often it says it again.
	waitLogDelay    = time.Second
	waitLogInterval = 10 * time.Second
)

// tellWaiting says whom a start waits for, until the function that it returns is called.
func (n *Node) logWhileWaiting() (stop func()) {
	ctx, cancel := context.WithCancel(n.running)
	n.tasks.Go(func() {
		for wait := waitLogDelay; ; wait = waitLogInterval {
			select {
			case <-ctx.Done():
				return
			case <-time.After(wait):
			}
			var missing []string
			for _, p := range n.cluster.peers {
				if !n.cluster.transport.Connected(p.ID) {
					missing = append(missing, p.Address)
				}
			}
			n.env.Logger.Warn("waiting for a majority of the founders", "node", n.NodeID(), "founders", len(n.cluster.founders),
				"not_connected", strings.Join(missing, ", "))
		}
	})
	return cancel
}

// leavePeers closes all connections, after the last replica was closed.
func (n *Node) leavePeers() error {
	if n.stopTicks != nil {
		close(n.stopTicks)
		n.ticking.Wait()
		n.stopTicks = nil
	}
	var errs []error
	if n.cluster.transport != nil {
		errs = append(errs, n.cluster.transport.Close())
	}
	switch {
	case n.cluster.listener != nil:
		errs = append(errs, n.cluster.listener.Close())
	case n.cfg.PeerListener != nil:
		errs = append(errs, n.cfg.PeerListener.Close())
	}
	return errors.Join(errs...)
}

// peering is the node as its transport sees it. No method but Call may block.
type peerHandler struct{ node *Node }

var _ transport.Handler = peerHandler{}

// Message implements peer.Handler. A message for a replica that is not open here, or not of the node that it claims to be
// from, is dropped: Raft says everything again that is still of interest.
func (p peerHandler) Message(from transport.NodeID, group seglog.GroupID, m *pb.Message) {
	if seglog.ReplicaID(m.GetTo()) != p.node.replicaID() || nodeOf(seglog.ReplicaID(m.GetFrom())) != uint32(from) {
		return
	}
	if r, ok := p.node.members.get(group); ok {
		r.Receive(m)
	}
}

// Unreachable implements peer.Handler. Only a leader keeps account of what it has sent; the others are left asleep, for this
// comes ten times a second while a node is away.
func (p peerHandler) Unreachable(node transport.NodeID) {
	var relayed raftgroup.Member // the metadata group, if its messages take another way
	if _, ok := p.node.relayFor(node); ok {
		relayed, _ = p.node.members.get(metadataGroup)
	}
	for _, r := range p.node.members.all() {
		if r != relayed && r.Leadership().Leader == p.node.replicaID() {
			r.ReportUnreachable(uint32(node))
		}
	}
}

// SnapshotSent implements peer.Handler.
func (p peerHandler) SnapshotSent(group seglog.GroupID, to seglog.ReplicaID, ok bool) {
	if r, known := p.node.members.get(group); known {
		r.ReportSnapshot(to, ok)
	}
}

// Up implements peer.Handler.
func (p peerHandler) Up(node transport.NodeID) {
	p.node.leaders.RequestFullSync(uint32(node))
	p.node.balancer.nodeUp()
	p.node.peers.wake(node)
}

// Down implements peer.Handler.
func (p peerHandler) Down(node transport.NodeID) {
	p.node.leaders.NodeDown(uint32(node))
	p.node.leaders.SetDraining(uint32(node), false) // and comes back as one that stays
	for _, r := range p.node.members.all() {
		r.ReportNodeDown(uint32(node))
	}
}

// Superseded implements peer.Handler. What this process has stored and voted is no longer what its node has: it must not
// serve any more, and the transport has cut it off already.
func (p peerHandler) Superseded(by transport.NodeID, reason string) {
	p.node.env.Fatal(fmt.Errorf("%w, says node %d: %s", ErrSuperseded, by, reason))
}

// Told implements peer.Handler. A kind that this version does not know is of a newer one, and nothing that matters to it.
func (p peerHandler) Notified(from transport.NodeID, kind uint8, body []byte) {
	switch kind {
	case notifyLeaders:
		p.node.receiveRows(uint32(from), body)
	case notifyDraining:
		p.node.leaders.SetDraining(uint32(from), true)
	case notifyRaftMessage:
		p.node.receiveRelayed(body)
	}
}

// Call implements peer.Handler.
func (p peerHandler) Call(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	if !p.node.metadataOpen.Load() {
		return nil, errNoLeader // the start has not come so far, or the end has begun
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	switch method {
	case callPropose, callReadIndex, callProposeOnce:
		return p.node.serveAsLeader(ctx, method, body)
	case callRelay:
		return p.node.serveRelay(ctx, body)
	case callRaftChunk:
		return nil, p.node.serveRaftChunk(body)
	case callStatus:
		return p.node.serveStatus(ctx, body)
	case callTransfer:
		return nil, p.node.serveTransfer(body)
	}
	return nil, fmt.Errorf("node %d %s", from, unsupportedText(method))
}
