package memnet

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Link is one direction between two nodes: the addresses of the sender and of the receiver.
type Link [2]string

// Fault is what is wrong with a Link. The zero value is no fault.
type Fault struct {
	// MTU, if not 0, is the largest write that arrives, in bytes. As in TCP, nothing follows a lost
	// write on its connection.
	MTU int
	// Rate, if not 0, limits each connection to that many bytes per second.
	Rate int
	// Latency, if not 0, is how long bytes are in flight. Do not remove it from an open connection.
	Latency time.Duration
}

// Network connects nodes, each of which is named by its address. It is safe for concurrent use.
type Network struct {
	mu        sync.Mutex
	changed   sync.Cond // a node thawed, a link was released, or a connection was closed
	listeners map[string]*Listener
	pipes     map[net.Conn]Link // both ends of each connection
	isolated  map[string]bool
	frozen    map[string]bool
	held      map[Link]bool
	faults    map[Link]Fault
}

// New returns a network without faults.
func New() *Network {
	n := &Network{
		listeners: map[string]*Listener{}, pipes: map[net.Conn]Link{}, faults: map[Link]Fault{},
		isolated: map[string]bool{}, frozen: map[string]bool{}, held: map[Link]bool{},
	}
	n.changed.L = &n.mu
	return n
}

// Listen returns a new listener for address, which takes the place of any earlier one.
func (n *Network) Listen(address string) *Listener {
	l := NewListener()
	l.address = address
	n.Route(address, l)
	return l
}

// Route sends new connections for address to l, or refuses them if l is nil.
func (n *Network) Route(address string, l *Listener) (previous *Listener) {
	n.mu.Lock()
	defer n.mu.Unlock()
	previous, n.listeners[address] = n.listeners[address], l
	return previous
}

// Dialer returns the dial function of the node from. Its only error is ErrRefused.
func (n *Network) Dialer(from string) func(ctx context.Context, to string) (net.Conn, error) {
	return func(ctx context.Context, to string) (net.Conn, error) {
		n.mu.Lock()
		l := n.listeners[to]
		if l == nil || n.isolated[from] || n.isolated[to] {
			n.mu.Unlock()
			return nil, ErrRefused
		}
		client, server := net.Pipe()
		out, back := Link{from, to}, Link{to, from}
		n.pipes[client], n.pipes[server] = out, back
		n.mu.Unlock()
		return l.Offer(ctx, &conn{Conn: client, net: n, out: out}, &conn{Conn: server, net: n, out: back})
	}
}

// Isolate closes a node's connections and refuses new ones until Reconnect.
func (n *Network) Isolate(node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.isolated[node] = true
	for pipe, link := range n.pipes {
		if slices.Contains(link[:], node) {
			_ = pipe.Close()
			delete(n.pipes, pipe)
		}
	}
}

// Reconnect ends the isolation of a node.
func (n *Network) Reconnect(node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.isolated, node)
}

// Freeze blocks the reads and writes of nodes, even past their deadlines. Calling thaw ends that
// for all nodes of the network.
func (n *Network) Freeze(nodes ...string) (thaw func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, node := range nodes {
		n.frozen[node] = true
	}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		clear(n.frozen)
		n.changed.Broadcast()
	}
}

// Hold blocks the writes of one node to another until release is called.
func (n *Network) Hold(from, to string) (release func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.held[Link{from, to}] = true
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.held, Link{from, to})
		n.changed.Broadcast()
	}
}

// SetFault gives a fault to links, and removes the faults of all others.
func (n *Network) SetFault(fault Fault, links ...Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.faults)
	for _, link := range links {
		n.faults[link] = fault
	}
}

// conn is one end of a connection.
type conn struct {
	net.Conn
	net     *Network
	out     Link        // the direction of its writes
	closed  bool        // guarded by net.mu
	stalled atomic.Bool // a write was above Fault.MTU
	// inFlight is closed when the last write with a Fault.Latency has arrived.
	inFlight atomic.Pointer[chan struct{}]
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for c.net.frozen[c.out[0]] && !c.closed {
		c.net.changed.Wait()
	}
	return n, err
}

func (c *conn) Close() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.closed = true
	c.net.changed.Broadcast()
	return c.Conn.Close()
}

func (c *conn) Write(b []byte) (int, error) {
	c.net.mu.Lock()
	for (c.net.frozen[c.out[0]] || c.net.held[c.out]) && !c.closed {
		c.net.changed.Wait()
	}
	fault := c.net.faults[c.out]
	c.net.mu.Unlock()

	if c.stalled.Load() || fault.MTU > 0 && len(b) > fault.MTU {
		c.stalled.Store(true)
		return len(b), nil
	}
	if fault.Latency > 0 {
		sent, arrived := slices.Clone(b), make(chan struct{})
		before := c.inFlight.Swap(&arrived)
		time.AfterFunc(fault.Latency, func() {
			defer close(arrived)
			if before != nil {
				<-*before
			}
			_, _ = c.Conn.Write(sent) // fails only on a closed connection
		})
		return len(b), nil
	}
	if fault.Rate == 0 {
		return c.Conn.Write(b)
	}
	for part := range slices.Chunk(b, fault.Rate/5) {
		time.Sleep(time.Duration(len(part)) * time.Second / time.Duration(fault.Rate))
		if _, err := c.Conn.Write(part); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}
