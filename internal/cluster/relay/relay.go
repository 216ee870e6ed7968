// Package relay connects two nodes through a third while the link between them is down.
//
// The third node passes on their calls to the metadata leader, their conflicts and dead letters,
// their calls about idempotency keys and transactions, and the messages of the metadata group. The
// Raft messages of partitions are not relayed. A node finds a route in the statuses of its peers,
// which list their connections. Nothing takes more than two hops.
package relay

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// Transport has the direct links. *transport.Transport implements it.
type Transport interface {
	Connected(transport.NodeID) bool
	Receiving(node uint32) bool
	Send(raftid.Group, []*pb.Message)
	Notify(node transport.NodeID, kind uint8, body []byte) bool
	Call(ctx context.Context, node transport.NodeID, method uint8, body []byte) ([]byte, error)
}

// Roster lists the other nodes. *peers.Roster implements it.
type Roster interface {
	Peers() []transport.Peer
	Admits(transport.NodeID) bool
}

// Metadata serves the calls to the metadata leader. *metaclient.Client implements it.
type Metadata interface {
	Leader() transport.NodeID
	Serve(ctx context.Context, method uint8, body []byte) ([]byte, error)
}

// Inbox is the part of a transport.Handler that gets the relayed Raft messages.
type Inbox interface {
	Message(from transport.NodeID, group raftid.Group, m *pb.Message)
	SnapshotSent(group raftid.Group, to raftid.Replica, ok bool)
}

// Config has what a Relay needs from its node. All fields are required.
type Config struct {
	Self      transport.NodeID
	Transport Transport
	Roster    Roster
	Metadata  Metadata
	Inbox     Inbox
	// Status is peers.Statuses.Recent, and Call is peercall.Caller.Call.
	Status func(transport.NodeID) (peers.Status, bool)
	Call   func(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error)
	// MetadataOpen reports whether the local replica of the metadata group is open.
	MetadataOpen func() bool
	// Large messages are sent in Tasks, until Running ends. Wait for Tasks only after the last Send.
	Running context.Context
	Tasks   *sync.WaitGroup
}

// Relay sends, receives and passes on what goes through a third node. After Init it is safe for
// concurrent use.
type Relay struct {
	cfg Config

	mu       sync.Mutex
	sending  map[transport.NodeID]bool   // the targets with a message in flight: one each
	received map[transport.NodeID][]byte // by sender, the chunks so far
}

// Init prepares the relay.
func (r *Relay) Init(cfg Config) {
	r.cfg = cfg
	r.sending = make(map[transport.NodeID]bool)
	r.received = make(map[transport.NodeID][]byte)
}

// Via returns a node that can pass messages on to a peer that this node is not connected to.
func (r *Relay) Via(target transport.NodeID) (via transport.NodeID, ok bool) {
	if r.cfg.Transport.Connected(target) {
		return 0, false
	}
	for _, p := range r.cfg.Roster.Peers() {
		status, recent := r.cfg.Status(p.ID)
		if recent && slices.Contains(status.Connected, target) && r.cfg.Transport.Connected(p.ID) {
			return p.ID, true
		}
	}
	return 0, false
}

// NextHop returns the node itself, or one that can reach it while the link to it is down.
func (r *Relay) NextHop(node int32) transport.NodeID {
	if via, relayed := r.Via(transport.NodeID(node)); relayed {
		return via
	}
	return transport.NodeID(node)
}

// Call calls another node, through a third one if the link to it is down. ctx must have a deadline.
func (r *Relay) Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	if via, relayed := r.Via(transport.NodeID(node)); relayed {
		wrapped := peercall.RelayRequest(transport.NodeID(node), method, request)
		return r.cfg.Transport.Call(ctx, via, peercall.Relay, wrapped)
	}
	return r.cfg.Transport.Call(ctx, transport.NodeID(node), method, request)
}

// ServeCall passes a call on over the direct link, so a call takes at most two hops.
func (r *Relay) ServeCall(ctx context.Context, body []byte) ([]byte, error) {
	if len(body) < 5 {
		return nil, peercall.ErrMalformed
	}
	target := transport.NodeID(binary.BigEndian.Uint32(body))
	method := body[4]
	request := body[5:]

	switch {
	case target == peercall.ToLeader && (method == peercall.ReadIndex || method == peercall.ProposeOnce):
		switch target = r.cfg.Metadata.Leader(); target {
		case 0:
			return nil, metaclient.ErrNoLeader
		case r.cfg.Self:
			return r.cfg.Metadata.Serve(ctx, method, request)
		}
	case method != peercall.RaftChunk && method != peercall.DeadLetters && method != peercall.ConsoleSession:
		return nil, fmt.Errorf("%w: method %d is not relayed", peercall.ErrMalformed, method)
	}
	return r.cfg.Transport.Call(ctx, target, method, request)
}
