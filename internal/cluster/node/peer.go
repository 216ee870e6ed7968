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

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/reclaim"
	"github.com/oncemq/oncemq/internal/cluster/relay"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/catchup"
)

// cluster is a node's membership and connections.
type cluster struct {
	listener  *transport.Listener
	transport *transport.Transport
	catchUp   *catchup.Budget // of the partitions; nil until the transport has started
	started   time.Time       // by the monotonic clock; see slowStart
	// peers are the other nodes as the identity has them; see Node.Peers for the current ones.
	peers []transport.Peer
}

// multiNode reports whether the node has a peer listener. It may have no peer yet.
func (c *cluster) multiNode() bool { return c.listener != nil }

// joinPeers starts the transport, and lets the peers reject this data directory before
// any replica is opened. From then on messages can arrive, even for replicas that are not open yet.
func (n *Node) joinPeers(ctx context.Context) error {
	if !n.cluster.multiNode() {
		n.client = n.newClient(nil)
		n.initPeerParts()
		return nil
	}

	// The peer that has recognized this directory as an old copy may be down now.
	saved := n.openPeerFile()
	if saved.Restored {
		verdict := fmt.Errorf("%w, as an earlier start found", identityrules.ErrRestored)
		return n.decide(identityrules.Rejected{Verdict: verdict}).Refusal
	}

	// No producer expires until the first poll has shown the settings of the other nodes.
	n.producers.SetExpirationMin(math.MaxInt64)

	// The parts need the transport, and the transport calls them as soon as it runs. So it is
	// created before them and started after them.
	cfg := n.transportConfig(saved)
	t := n.cluster.listener.NewTransport(cfg)
	n.cluster.transport = t
	n.client = n.newClient(t)
	n.initPeerParts()
	n.cluster.catchUp = catchup.NewBudget(t, n.cfg.Memory)
	n.cluster.catchUp.SetStep(n.dir.Pacer.WriteStep)
	n.cluster.listener.Start(t)

	// Each peer gives its verdict in the handshake.
	n.roster.Start(cfg.Peers)
	if err := n.awaitPeers(ctx, saved); err != nil {
		return err
	}

	// The ticker is no task, because the replicas need it after Close has ended the tasks.
	n.stopTicks = make(chan struct{})
	n.ticking.Go(func() { n.tick(n.stopTicks) })

	n.run(n.leading.gossip.Run)
	n.run(n.leading.gossip.RunRelayed)
	n.run(n.peers.Run)
	n.run(n.peerFile.Run)
	if n.cfg.Settings.LeaderBalance {
		n.run(n.balancer.Run)
		n.run(n.balancer.RunGathering)
	}
	return nil
}

// transportConfig claims the state file's sequence, so it must precede any write to that file.
func (n *Node) transportConfig(saved datadir.PeersRecord) transport.Config {
	// The peers file takes precedence, because the identity has the addresses of its time. If this
	// node and its peers are copies that have moved, the originals run there.
	isSaved := func(p transport.Peer) bool { return saved.Peer(p.ID).ID == p.ID }
	others := slices.DeleteFunc(slices.Clone(n.cluster.peers), isSaved)

	return transport.Config{
		Cluster:         n.dir.Cluster(),
		Self:            transport.NodeID(n.NodeID()),
		Disk:            n.dir.Identity.Disk(),
		Address:         n.cfg.PeerAddress,
		Admitted:        n.dir.Identity.Admitted(),
		Sequence:        transport.Sequence(n.dir.State.Claim()),
		Peers:           slices.Concat(saved.ForTransport(), others),
		Seeds:           n.seeds(),
		RequireProtocol: uint16(n.dir.Identity.Version()),
		Dial:            n.cfg.PeerTLS.Dialer(n.env.Dial),
		Logger:          n.events.Logger,
		GroupAttrs:      n.groupAttrs,
		Handler:         n.newPeerHandler(),
		Expelled:        n.expel,
		Streams:         n.serveStream,
		Memory:          n.cfg.Memory,
	}
}

// initPeerParts prepares the parts that talk to other nodes. A node without a transport has no
// peers, so its parts never use one.
func (n *Node) initPeerParts() {
	t := n.cluster.transport
	n.roster.Init(t, n.rosterChanged)

	n.peers.Init(peers.StatusConfig{
		Self:       n.NodeID(),
		Logger:     n.env.Logger,
		Now:        n.env.Clock.Now,
		Settings:   func() map[string]string { return n.staticSettings().Expiry() },
		Peers:      n.roster.Peers,
		Call:       t.Call,
		BeforePoll: n.followFinalizedPeer,
	})

	n.relay.Init(relay.Config{
		Self:         transport.NodeID(n.NodeID()),
		Transport:    t,
		Roster:       &n.roster,
		Metadata:     n.client,
		Inbox:        n.newRaftInbox(),
		Status:       n.peers.Recent,
		Call:         n.Call,
		MetadataOpen: n.metadataOpen.Load,
		Running:      n.running,
		Tasks:        &n.ticking, // unlike n.tasks, these outlive the metadata replica
	})

	n.initLeadership(t)
	n.connectLeaderCalls()
}

// announceStart takes the steps that need current metadata, or a majority that has accepted this
// node. Its registration proves both.
func (n *Node) announceStart(ctx context.Context) error {
	n.roster.Confirm()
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

	// The node owns the peer listener even if the start has failed before using it.
	switch {
	case n.cluster.listener != nil:
		errs = append(errs, n.cluster.listener.Close())
	case n.cfg.PeerListener != nil:
		errs = append(errs, n.cfg.PeerListener.Close())
	}
	return errors.Join(errs...)
}

// serve responds to a call. The metadata group must be open.
func (n *Node) serve(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	switch method {
	case peercall.ReadIndex, peercall.ProposeOnce:
		return n.client.Serve(ctx, method, body)
	case peercall.Relay:
		return n.relay.ServeCall(ctx, body)
	case peercall.RaftChunk:
		if n.mustFinalizeFor(from) {
			return nil, errors.New("node is not finalized yet")
		}
		return nil, n.relay.ServeChunk(body)
	case peercall.Status:
		return n.serveStatus(ctx, body)
	case peercall.NodeReport:
		return json.Marshal(n.localReport(ctx))
	case peercall.DeletedGroups:
		return reclaim.ServeDeletedGroups(n.Topics(), body)
	case peercall.CompareProducers:
		return n.repair.comparer.Serve(body)
	case peercall.Survey:
		return peercall.Answer(ctx, body, n.surveyReplicas)
	case peercall.CommitsBeyond:
		return peercall.Answer(ctx, body, n.commitsBeyond)
	case peercall.MetadataEnd:
		return peercall.Answer(ctx, body, n.serveMetadataEnd)
	case peercall.FaultyReplicas:
		return peercall.Answer(ctx, body, n.faultyReplicas)
	case peercall.UnappliedKeys:
		return peercall.Answer(ctx, body, n.unappliedKeys)
	case peercall.AppliedKeys:
		return peercall.Answer(ctx, body, n.appliedKeys)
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
func (n *Node) groupAttrs(group raftid.Group) []any {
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
