package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// cluster is a node's membership and connections.
type cluster struct {
	listener  *transport.Listener
	transport *transport.Transport
	catchUp   *raftgroup.CatchUpBudget // of the partitions; nil until the transport has started
	started   time.Time                // by the monotonic clock; see slowStart
	// peers are the other nodes as the identity has them; see Node.Peers for the current ones.
	peers []transport.Peer
}

// multiNode reports whether the node has a peer listener. It may have no peer yet.
func (c *cluster) multiNode() bool { return c.listener != nil }

// joinPeers starts the transport, and lets the peers reject this data directory before
// any replica is opened. From then on messages can arrive, even for replicas that are not open yet.
func (n *Node) joinPeers(ctx context.Context) error {
	saved := n.peerFile.load()
	if saved.Restored {
		return n.decide(standing.Rejected{Verdict: fmt.Errorf("%w, as an earlier start found", standing.ErrRestored)}).Refusal
	}
	// The identity has the addresses of its time. If this node and its peers are copies that have
	// moved, the originals run there.
	others := slices.DeleteFunc(slices.Clone(n.cluster.peers), func(p transport.Peer) bool { return containsPeer(saved.ForTransport(), p.ID) })
	cfg := transport.Config{
		Cluster: n.dir.Cluster(), Self: transport.NodeID(n.NodeID()), Disk: n.dir.Identity.Disk(),
		Address: n.cfg.PeerAddress, Admitted: n.dir.Identity.Admitted(), Sequence: transport.Sequence(n.dir.State.Claim()),
		Peers: slices.Concat(saved.ForTransport(), others), Seeds: n.seeds(), RequireProtocol: uint16(n.dir.Identity.Version()),
		Dial: n.cfg.PeerTLS.Dialer(n.env.Dial), Logger: n.events.Logger, GroupAttrs: n.groupAttrs, Handler: peerHandler{n}, Expelled: n.expel,
		Streams: n.serveStream, Memory: n.cfg.Memory,
	}
	n.peers.init()
	n.roster.changed = make(chan struct{}, 1)
	n.producerExpirationMin.Store(math.MaxInt64) // until the first poll
	n.cluster.transport = n.cluster.listener.NewTransport(cfg)
	n.client = n.newClient(n.cluster.transport)
	n.connectLeaderCalls()
	n.cluster.catchUp = raftgroup.NewCatchUpBudget(n.cluster.transport, n.cfg.Memory)
	n.cluster.listener.Start(n.cluster.transport)
	n.roster.publish(cfg.Peers)
	if err := n.awaitPeers(ctx, saved); err != nil {
		return err
	}
	n.stopTicks = make(chan struct{})
	n.ticking.Go(func() { n.tick(n.stopTicks) })
	n.tasks.Go(n.gossip)
	n.tasks.Go(n.relay.exchangeRows)
	n.tasks.Go(n.peers.watchPeers)
	n.tasks.Go(n.peerFile.run)
	if n.cfg.Settings.LeaderBalance {
		n.tasks.Go(n.balancer.run)
	}
	return nil
}

// announceStart follows the registration of a node with a peer listener.
func (n *Node) announceStart(ctx context.Context) error {
	n.roster.confirm()
	if err := n.advanceSequence(); err != nil {
		return err
	}
	return n.recordAddress(ctx)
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

// Message implements transport.Handler. It drops a message if the replica is not open here, the
// sender is not on the node that sent it, or this node must be finalized first. Raft resends
// whatever still matters.
func (p peerHandler) Message(from transport.NodeID, group seglog.GroupID, m *pb.Message) {
	if seglog.ReplicaID(m.GetFrom()).Node() != int32(from) || p.node.mustFinalizeFor(from) {
		return
	}
	if r, ok := p.node.members.Addressee(group, seglog.ReplicaID(m.GetTo())); ok {
		r.Receive(m)
	}
}

// Unreachable implements transport.Handler.
func (p peerHandler) Unreachable(node transport.NodeID) {
	p.node.members.Scheduler.Unreachable(uint32(node))
	_, relayed := p.node.relay.via(node)
	if r, ok := p.node.members.Get(metadataGroup); ok && !relayed && p.node.isLocal(r.Leadership().Leader) {
		r.ReportUnreachable(uint32(node))
	}
}

// SnapshotSent implements transport.Handler.
func (p peerHandler) SnapshotSent(group seglog.GroupID, to seglog.ReplicaID, ok bool) {
	if r, known := p.node.members.Get(group); known {
		r.ReportSnapshot(to, ok)
	}
}

// Up implements transport.Handler.
func (p peerHandler) Up(node transport.NodeID, process uint64) {
	p.node.leaders.RequestFullSync(uint32(node))
	p.node.faults.peerUp(node)
	p.node.repair.connects.Add(1)
	p.node.balancer.connected(node, process)
	p.node.peers.wake(node)
	workqueue.Signal(p.node.roster.changed) // it may have a new address or disk
}

// Down implements transport.Handler.
func (p peerHandler) Down(node transport.NodeID) {
	p.node.leaders.NodeDown(uint32(node))
	p.node.leaders.SetDraining(uint32(node), false) // its next process is not draining
	p.node.members.Scheduler.NodeDown(uint32(node))
	if r, ok := p.node.members.Get(metadataGroup); ok {
		r.ReportNodeDown(uint32(node))
	}
}

// Notified implements transport.Handler. Unknown kinds come from newer versions and are ignored.
func (p peerHandler) Notified(from transport.NodeID, kind uint8, body []byte) {
	var err error
	switch kind {
	case notifyLeaders:
		p.node.receiveRows(uint32(from), body)
	case notifyDraining:
		p.node.events.Info("peer is shutting down", "peer", from)
		p.node.leaders.SetDraining(uint32(from), true)
	case notifyRelayedLeaders:
		p.node.relay.receiveRelayedRows(body)
	case notifyStatusChanged:
		p.node.peers.wake(from)
		workqueue.Signal(p.node.roster.changed) // if it has just started, it has advanced its state sequence
		p.node.balancer.nodeUp()
	case notifyFaults:
		p.node.faults.receiveFaults(uint32(from), body)
	case notifyRaftMessage:
		if !p.node.mustFinalizeFor(from) {
			p.node.relay.receive(body)
		}
	default:
		err = p.node.cfg.Calls.Receive(int32(from), leadercall.Kind(kind), body)
	}
	if err != nil {
		p.node.events.Warn("ignoring peer message in an unknown format", "peer", from, "error", err)
	}
}

// Call implements transport.Handler.
func (p peerHandler) Call(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	if method == peercall.LendEntries || method == peercall.LendSnapshot {
		return p.node.repair.serveLend(method, body)
	}
	if !p.node.metadataOpen.Load() { // starting or shutting down
		if method == peercall.MetadataEnd {
			return p.node.serveOrder()
		}
		return nil, metaclient.ErrNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout)
	defer cancel()
	return p.node.serve(ctx, from, method, body)
}

// serve responds to a call. The metadata group must be open.
func (n *Node) serve(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	switch method {
	case peercall.ReadIndex, peercall.ProposeOnce:
		return n.client.Serve(ctx, method, body)
	case peercall.Relay:
		return n.relay.serveCall(ctx, body)
	case peercall.RaftChunk:
		if n.mustFinalizeFor(from) {
			return nil, errors.New("node is not finalized yet")
		}
		return nil, n.relay.serveRaftChunk(body)
	case peercall.Status:
		return n.serveStatus(ctx, body)
	case peercall.NodeReport:
		return json.Marshal(n.localReport(ctx))
	case peercall.DeletedGroups:
		return n.serveDeletedGroups(body)
	case peercall.CanFinalize:
		return peercall.EncodeVersion(metadata.VersionMax), nil
	case peercall.Finalize:
		return nil, n.finalizeIdentity(peercall.DecodeVersion(body))
	case peercall.CompareProducers:
		return n.repair.serveCompareProducers(body)
	case peercall.Survey, peercall.CommitsBeyond, peercall.MetadataEnd, peercall.FaultyReplicas,
		peercall.UnappliedKeys, peercall.AppliedKeys:
		return n.serveSurvey(ctx, method, body)
	case peercall.ReplicaSizes:
		return n.serveReplicaSizes(), nil
	case peercall.Transfer:
		return nil, n.serveTransfer(body)
	}

	if serve := n.cfg.Calls.Method(method); serve != nil {
		return serve(ctx, body)
	}

	// Peers parse this text, so it must not change.
	return nil, fmt.Errorf("node %d calls method %d, which this version does not have", from, method)
}

// groupAttrs returns the topic and partition of a Raft group as log attributes, or nil. It scans
// all partitions.
func (n *Node) groupAttrs(group seglog.GroupID) []any {
	if !n.metadataOpen.Load() {
		return nil
	}
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			if p.Group == uint64(group) {
				return []any{"topic", t.Name, "partition", i}
			}
		}
	}
	return nil
}

// Call implements peercall.Caller.
func (n *Node) Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout)
	defer cancel()
	if node == n.NodeID() {
		return n.serve(ctx, transport.NodeID(node), method, request)
	}
	return n.cluster.transport.Call(ctx, transport.NodeID(node), method, request)
}

// OpenStream is transport.Transport.OpenStream.
func (n *Node) OpenStream(ctx context.Context, node int32, head []byte) (net.Conn, error) {
	if n.cluster.transport == nil {
		return nil, transport.ErrNotConnected
	}
	return n.cluster.transport.OpenStream(ctx, transport.NodeID(node), head)
}

// ServeStreams passes the streams that other nodes open to handler. Until then they are rejected.
func (n *Node) ServeStreams(handler transport.StreamHandler) { n.streams.Store(&handler) }

func (n *Node) serveStream(ctx context.Context, head []byte, nc net.Conn) error {
	handler := n.streams.Load()
	if handler == nil {
		return errors.New("node is starting")
	}
	return (*handler)(ctx, head, nc)
}
