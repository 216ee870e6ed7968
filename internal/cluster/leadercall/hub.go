package leadercall

import (
	"context"

	"github.com/oncemq/oncemq/internal/base/invariant"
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
	Send(node int32, kind Kind, message []byte) bool
	// Call runs a Method of another node, through a third one if the link to it is down.
	Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error)
}

// Receiver handles a message from a connected node, and may retain it. It must not block. An error
// means that the message is malformed.
type Receiver func(from int32, message []byte) error

// Method serves a method of package peercall. It takes ownership of request.
type Method func(ctx context.Context, request []byte) ([]byte, error)

// Hub connects the features of one node to those of the others. It exists before its node, because
// messages arrive while the node opens. Attach, Handle and HandleMethod must precede the first
// message, and the other methods are then safe for concurrent use.
type Hub struct {
	node      Node
	network   Network
	receivers map[Kind]Receiver
	methods   map[uint8]Method
}

// NewHub returns a Hub for one run of a node.
func NewHub() *Hub {
	return &Hub{receivers: map[Kind]Receiver{}, methods: map[uint8]Method{}}
}

// Attach gives the Hub its node. The network is nil for a standalone node, which knows no leader
// but itself.
func (h *Hub) Attach(node Node, network Network) {
	h.node = node
	h.network = network
}

// Self returns the ID of the local node.
func (h *Hub) Self() int32 { return h.node.NodeID() }

// Handle registers the only Receiver of a kind of message.
func (h *Hub) Handle(kind Kind, r Receiver) {
	invariant.Check(kinds[kind] != "", "message kind has no row in leadercall.kinds")
	invariant.Check(h.receivers[kind] == nil, "message kind has two receivers")
	h.receivers[kind] = r
}

// MustHandleAll reports a bug if a Kind has no Receiver. Its calls would only time out.
func (h *Hub) MustHandleAll() {
	invariant.Check(len(h.receivers) == len(kinds), "message kind in leadercall.kinds has no receiver")
}

// Send sends a message to another node, through a third one if the link to it is down. It does not
// block, and returns false if it has sent nothing. A message that it accepts may still be lost.
func (h *Hub) Send(node int32, kind Kind, message []byte) bool {
	return h.network != nil && h.network.Send(h.network.NextHop(node), kind, message)
}

// Receive hands a message to its Receiver. Unknown kinds come from newer versions and are ignored.
func (h *Hub) Receive(from int32, kind Kind, message []byte) error {
	if receive := h.receivers[kind]; receive != nil {
		return receive(from, message)
	}
	return nil
}

// Route names the first and the last node on a message's way. Every message contains one.
type Route struct{ Sender, Target int32 }

// Forward passes on a received message whose target is another node. It returns false for one that
// has been forwarded before, which could otherwise circle forever.
func (h *Hub) Forward(from int32, route Route, kind Kind, message []byte) bool {
	if from != route.Sender {
		return false
	}
	h.network.Send(route.Target, kind, message)
	return true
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
	return h.network.Call(ctx, node, method, request)
}
