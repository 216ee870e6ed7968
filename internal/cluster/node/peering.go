package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// cluster is a node's membership and connections.
type cluster struct {
	identity  *bootstrap.Identity
	listener  *transport.Listener
	transport *transport.Transport
	catchUp   *raftgroup.CatchUpBudget // of the partitions; nil until the transport has started
	peers     []transport.Peer         // the other nodes
	founders  []int32                  // ascending
}

func (c *cluster) multiNode() bool { return len(c.peers) > 0 }

// joinPeers starts the transport. From then on messages can arrive, even for replicas that are not
// open yet.
func (n *Node) joinPeers() {
	identity := n.state.Node()
	n.peers.init(n.cluster.peers)
	n.producerExpirationMin.Store(math.MaxInt64) // until the first poll
	n.cluster.transport = n.cluster.listener.Join(transport.Config{
		Cluster: identity.Cluster, Self: transport.NodeID(identity.Node), Disk: n.cluster.identity.Disk(), Peers: n.cluster.peers,
		Dial: n.env.Dial, Logger: n.events, GroupAttrs: n.groupAttrs, Handler: peerHandler{n},
		Address: n.cfg.PeerAddress, Admitted: n.admitted(), Seeds: n.seeds(), RequireProtocol: n.requiredProtocol(),
	})
	n.cluster.catchUp = raftgroup.NewCatchUpBudget(n.cluster.transport)
	n.stopTicks = make(chan struct{})
	n.ticking.Go(func() { n.tick(n.stopTicks) })
	n.tasks.Go(n.gossip)
	n.tasks.Go(n.relayRows)
	for _, p := range n.cluster.peers {
		n.tasks.Go(func() { n.watchPeer(p.ID) })
	}
	if n.cfg.Settings.LeaderBalance {
		n.tasks.Go(n.balance)
	}
}

const (
	// A start that waits for a majority checks its peers every waitCheckInterval. It logs them at
	// the first check, and then every waitLogInterval.
	waitCheckInterval = time.Second
	waitLogInterval   = 10 * time.Second
)

func (n *Node) reportWaiting(reason string) {
	if n.cfg.OnWaiting != nil {
		n.cfg.OnWaiting(reason)
	}
}

// logWhileWaiting periodically logs and reports the disconnected peers until stop is called.
func (n *Node) logWhileWaiting() (stop func()) {
	ctx, cancel := context.WithCancel(n.running)
	if !n.cluster.multiNode() {
		return cancel
	}
	n.tasks.Go(func() {
		defer n.reportWaiting("")
		for waited := time.Duration(0); ; waited += waitCheckInterval {
			select {
			case <-ctx.Done():
				return
			case <-time.After(waitCheckInterval):
			}
			missing := n.disconnectedPeers()
			n.reportWaiting(majorityWait(missing))
			if waited%waitLogInterval == 0 {
				n.env.Logger.Warn("waiting for a majority of the founders", "node", n.NodeID(), "founders", len(n.cluster.founders),
					"not_connected", strings.Join(missing, ", "))
			}
		}
	})
	return cancel
}

// MissingMajority returns a line that names the disconnected peers if this node, counting itself,
// is connected to no majority, and "" otherwise.
func (n *Node) MissingMajority() string {
	nodes, missing := len(n.cluster.peers)+1, n.disconnectedPeers()
	if nodes-len(missing) > nodes/2 {
		return ""
	}
	return majorityWait(missing)
}

func (n *Node) disconnectedPeers() (addresses []string) {
	for _, p := range n.cluster.peers {
		if !n.cluster.transport.Connected(p.ID) {
			addresses = append(addresses, p.Address)
		}
	}
	return addresses
}

func majorityWait(missing []string) string {
	return "waiting for a majority of the founders; not connected: " + cmp.Or(strings.Join(missing, ", "), "none")
}

// leavePeers stops the ticker and closes all connections. The replicas must be closed first.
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

// peerHandler handles the events of the transport. Only Call may block.
type peerHandler struct{ node *Node }

var _ transport.Handler = peerHandler{}

// Message implements transport.Handler. It drops a message if the replica is not open here or the
// sender is not on the node that sent it. Raft resends whatever still matters.
func (p peerHandler) Message(from transport.NodeID, group seglog.GroupID, m *pb.Message) {
	if nodeOf(seglog.ReplicaID(m.GetFrom())) != uint32(from) {
		return
	}
	if r, ok := p.node.members.addressee(group, seglog.ReplicaID(m.GetTo())); ok {
		r.Receive(m)
	}
}

// Unreachable implements transport.Handler.
func (p peerHandler) Unreachable(node transport.NodeID) {
	p.node.members.scheduler.Unreachable(uint32(node))
	_, relayed := p.node.relayFor(node)
	if r, ok := p.node.members.get(metadataGroup); ok && !relayed && p.node.isLocal(r.Leadership().Leader) {
		r.ReportUnreachable(uint32(node))
	}
}

// SnapshotSent implements transport.Handler.
func (p peerHandler) SnapshotSent(group seglog.GroupID, to seglog.ReplicaID, ok bool) {
	if r, known := p.node.members.get(group); known {
		r.ReportSnapshot(to, ok)
	}
}

// Up implements transport.Handler.
func (p peerHandler) Up(node transport.NodeID, process uint64) {
	p.node.leaders.RequestFullSync(uint32(node))
	p.node.faults.peerUp(node)
	p.node.balancer.connected(node, process)
	p.node.peers.wake(node)
}

// Down implements transport.Handler.
func (p peerHandler) Down(node transport.NodeID) {
	p.node.leaders.NodeDown(uint32(node))
	p.node.leaders.SetDraining(uint32(node), false) // its next process is not draining
	p.node.members.scheduler.NodeDown(uint32(node))
	if r, ok := p.node.members.get(metadataGroup); ok {
		r.ReportNodeDown(uint32(node))
	}
}

// Superseded implements transport.Handler. This process's log and votes no longer represent the
// node, so it must stop serving. The transport has already disconnected it.
func (p peerHandler) Superseded(by transport.NodeID, reason string) {
	p.node.env.Fatal(fmt.Errorf("%w, according to node %d: %s", ErrSuperseded, by, reason))
}

// Notified implements transport.Handler. Unknown kinds come from newer versions and are ignored.
func (p peerHandler) Notified(from transport.NodeID, kind uint8, body []byte) {
	switch kind {
	case notifyLeaders:
		p.node.receiveRows(uint32(from), body)
	case notifyDraining:
		p.node.events.Info("peer is shutting down", "peer", from)
		p.node.leaders.SetDraining(uint32(from), true)
	case notifyRelayedLeaders:
		p.node.receiveRelayedRows(body)
	case notifyStatusChanged:
		p.node.peers.wake(from)
		p.node.balancer.nodeUp()
	case notifyFaults:
		p.node.receiveFaults(uint32(from), body)
	case notifyRaftMessage:
		p.node.receiveRelayed(body)
	}
}

// Call implements transport.Handler.
func (p peerHandler) Call(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	if !p.node.metadataOpen.Load() {
		return nil, errNoLeader // starting or shutting down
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
	case callDeletedGroups:
		return p.node.serveDeletedGroups(body)
	case callCanFinalize:
		return nil, nil
	case callFinalize:
		return nil, p.node.finalizeIdentity()
	case callTransfer:
		return nil, p.node.serveTransfer(body)
	}
	return nil, fmt.Errorf("node %d %s", from, unsupportedText(method))
}
