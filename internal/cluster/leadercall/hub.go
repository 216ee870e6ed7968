package leadercall

import (
	"context"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Node is the local node, with what it knows about leaders. No method may block.
type Node interface {
	NodeID() int32
	// Leader returns the newest known leader of a partition. The node is 0 if there is none.
	Leader(topic [16]byte, partition int32) (node int32, term batch.Term)
	// Changed returns a channel that is closed when a result of Leader may next have changed.
	Changed() <-chan struct{}
}

// Network connects a node to the others. Only Call may block.
type Network interface {
	// NextHop returns the node itself, or one that can reach it while the link to it is down.
	NextHop(node int32) int32
	// Send passes a message to Hub.Receive on a connected node, or returns false. A message that it
	// accepts may still be lost.
	Send(node int32, kind uint8, message []byte) bool
	// Call runs a method of another node, through a third one if the link to it is down.
	Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error)
}

// Route names the first and the last node on a message's way. Every message contains one.
type Route struct{ Sender, Target int32 }

// AppendTo appends both nodes as u32.
func (r Route) AppendTo(b []byte) []byte {
	return kbin.AppendInt32(kbin.AppendInt32(b, r.Sender), r.Target)
}

// ReadRoute reverses Route.AppendTo.
func ReadRoute(r *fields.Reader) Route { return Route{Sender: r.Int32(), Target: r.Int32()} }

// receiver has the arguments of Hub.Handle.
type receiver struct {
	readRoute func(*fields.Reader) Route
	receive   func([]byte) error
}

// Method serves a method of package peercall. It takes ownership of request.
type Method = func(ctx context.Context, request []byte) ([]byte, error)

// Hub connects the features of one node to those of the others. It exists before its node, because
// messages arrive while the node opens. Attach, Handle and HandleMethod must precede the first
// message, and the other methods are then safe for concurrent use.
type Hub struct {
	node      Node
	network   Network
	callID    atomic.Uint64
	receivers map[Kind]receiver
	methods   map[uint8]Method
}

// NewHub returns a Hub for one run of a node.
func NewHub() *Hub {
	return &Hub{receivers: map[Kind]receiver{}, methods: map[uint8]Method{}}
}

// Attach gives the Hub its node. The network is nil for a standalone node, which knows no leader
// but itself. In a cluster, firstCallID must be random: the replies to an earlier process of the
// node may still arrive.
func (h *Hub) Attach(node Node, network Network, firstCallID uint64) {
	h.node = node
	h.network = network
	h.callID.Store(firstCallID)
}

// NewCallID returns the ID that the replies to a call must carry.
func (h *Hub) NewCallID() uint64 { return h.callID.Add(1) - 1 }

// Self returns the ID of the local node.
func (h *Hub) Self() int32 { return h.node.NodeID() }

// Handle registers the only receiver of a kind of message, whose Route readRoute finds. receive gets
// the whole messages for this node, and may retain them. It must not block. An error means that the
// message is malformed.
func (h *Hub) Handle(kind Kind, readRoute func(*fields.Reader) Route, receive func(message []byte) error) {
	invariant.Check(kinds[kind] != "", "message kind has no row in leadercall.kinds")
	invariant.Check(h.receivers[kind].receive == nil, "message kind has two receivers")
	h.receivers[kind] = receiver{readRoute: readRoute, receive: receive}
}

// MustHandleAll reports a bug if a Kind has no receiver. Its calls would only time out.
func (h *Hub) MustHandleAll() {
	invariant.Check(len(h.receivers) == len(kinds), "message kind in leadercall.kinds has no receiver")
}

// Send sends a message to another node, through a third one if the link to it is down. It does not
// block, and returns false if it has sent nothing. A message that it accepts may still be lost.
func (h *Hub) Send(node int32, kind Kind, message []byte) bool {
	return h.network != nil && h.network.Send(h.network.NextHop(node), uint8(kind), message)
}

// Receive hands a message from a connected node to its receiver, or forwards it to its target.
// Unknown kinds come from newer versions and are ignored.
func (h *Hub) Receive(from int32, kind uint8, message []byte) error {
	to, known := h.receivers[Kind(kind)]
	if !known {
		return nil
	}

	r := fields.NewReader(message)
	switch route := to.readRoute(r); {
	case !r.Ok():
		return peercall.ErrMalformed
	case route.Target == h.Self():
		return to.receive(message)
	case route.Sender != from: // it has been forwarded before, and could circle forever
		return peercall.ErrMalformed
	default:
		h.network.Send(route.Target, kind, message)
		return nil
	}
}

// HandleMethod registers what serves a method that the node does not serve itself. A third node
// forwards the method only if relay.Relay.ServeCall lists it.
func (h *Hub) HandleMethod(method uint8, m Method) {
	invariant.Check(h.methods[method] == nil, "a method has two handlers")
	h.methods[method] = m
}

// Method returns what serves a method, or nil.
func (h *Hub) Method(method uint8) Method { return h.methods[method] }

// CallMethod runs a Method of another node. Meanwhile it holds one of the few slots that the
// transport has for all calls to that node, so callers must limit their calls in flight, and give ctx a
// deadline.
func (h *Hub) CallMethod(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	if h.network == nil {
		return nil, transport.ErrNotConnected
	}
	return h.network.Call(ctx, node, method, request)
}
