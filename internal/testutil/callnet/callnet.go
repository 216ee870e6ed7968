// Package callnet fakes the links and the leader table behind a leadercall.Hub. Messages arrive at
// once. It does not import leadercall, whose own tests use it.
package callnet

import (
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Hub is a leadercall.Hub.
type Hub interface {
	Receive(from int32, kind uint8, message []byte) error
	Method(method uint8) func(context.Context, []byte) ([]byte, error)
}

// Link is one direction between two nodes: the sender, and then the receiver.
type Link [2]int32

// Message has been sent over a link, and may have been lost.
type Message struct {
	Link
	Body []byte
}

type leader struct {
	node int32
	term batch.Term
}

// Net connects the nodes 1 to 3. It is safe for concurrent use.
type Net struct {
	t *testing.T

	mu           sync.Mutex
	hubs         map[int32]Hub
	leaders      map[metadata.PartitionID]leader
	changed      chan struct{}
	down, silent []Link
	sent         []Message
}

// New returns a Net without leaders. A message that its receiver rejects fails the test.
func New(t *testing.T) *Net {
	return &Net{t: t, hubs: map[int32]Hub{}, leaders: map[metadata.PartitionID]leader{}, changed: make(chan struct{})}
}

func (n *Net) lock() (unlock func()) {
	n.mu.Lock()
	return n.mu.Unlock
}

// Connect passes a node's messages to a Hub, which must be attached to the result.
func (n *Net) Connect(id int32, hub Hub) Node {
	defer n.lock()()
	n.hubs[id] = hub
	return Node{net: n, id: id}
}

// Lead sets the leader of a partition. Node 0 stands for none.
func (n *Net) Lead(p metadata.PartitionID, node int32, term batch.Term) {
	defer n.lock()()
	n.leaders[p] = leader{node: node, term: term}
	close(n.changed)
	n.changed = make(chan struct{})
}

// LeaderOf returns the node that leads a partition.
func (n *Net) LeaderOf(p metadata.PartitionID) int32 {
	defer n.lock()()
	return n.leaders[p].node
}

// SetDown replaces the links that are known to be down, whose messages take the third node.
func (n *Net) SetDown(links ...Link) {
	defer n.lock()()
	n.down = links
}

// SetSilent replaces the links that lose their messages.
func (n *Net) SetSilent(links ...Link) {
	defer n.lock()()
	n.silent = links
}

// Sent returns all messages so far.
func (n *Net) Sent() []Message {
	defer n.lock()()
	return slices.Clone(n.sent)
}

// Node implements leadercall.Node and leadercall.Network.
type Node struct {
	net *Net
	id  int32
}

// NodeID implements leadercall.Node.
func (n Node) NodeID() int32 { return n.id }

// Leader implements leadercall.Node.
func (n Node) Leader(topic [16]byte, partition int32) (int32, batch.Term) {
	defer n.net.lock()()
	l := n.net.leaders[metadata.PartitionID{Topic: topic, Partition: partition}]
	return l.node, l.term
}

// Changed implements leadercall.Node.
func (n Node) Changed() <-chan struct{} {
	defer n.net.lock()()
	return n.net.changed
}

// NextHop implements leadercall.Network.
func (n Node) NextHop(to int32) int32 {
	defer n.net.lock()()
	if slices.Contains(n.net.down, Link{n.id, to}) {
		return 6 - n.id - to // the third node
	}
	return to
}

// Send implements leadercall.Network.
func (n Node) Send(to int32, kind uint8, message []byte) bool {
	link := Link{n.id, to}
	unlock := n.net.lock()
	n.net.sent = append(n.net.sent, Message{link, message})
	hub := n.net.hubs[to]
	down := hub == nil || slices.Contains(n.net.down, link)
	lost := down || slices.Contains(n.net.silent, link)
	unlock()

	if !lost {
		if err := hub.Receive(n.id, kind, message); err != nil {
			n.net.t.Error(err)
		}
	}
	return !down
}

// Call implements leadercall.Network.
func (n Node) Call(ctx context.Context, to int32, method uint8, request []byte) ([]byte, error) {
	unlock := n.net.lock()
	hub := n.net.hubs[to]
	unlock()
	return hub.Method(method)(ctx, request)
}
