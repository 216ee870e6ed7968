//go:build integration

package nodesim

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// latency is the one-way delay of a healthy link. It is not zero, so a request takes effect
// strictly between its start and its end, and virtual time alone orders the history.
const latency = time.Millisecond

// outside is the machine of the clients. Its links have no faults.
const outside nodeID = 0

// link is one direction between two machines.
type link struct{ from, to nodeID }

// linkFault is what is wrong with a link. As with TCP, a cut link holds its bytes back and
// delivers them when it heals, even if the sender has closed the connection since.
type linkFault struct {
	cut   bool
	delay time.Duration // of bytes written from now on
	// writeMax makes the link lose packets by size. A write of more bytes is held back like on a cut
	// link, and so is the rest of its connection's stream. 0: no limit.
	writeMax int
	rate     int // bytes per second and connection; 0: no limit
}

func (l link) String() string { return l.from.String() + "->" + l.to.String() }

func (f linkFault) String() string {
	switch {
	case f.cut:
		return "cut"
	case f.writeMax > 0:
		return fmt.Sprintf("lose writes above %d bytes", f.writeMax)
	case f.rate > 0:
		return fmt.Sprintf("limited to %d bytes per second", f.rate)
	}
	return "delayed by " + f.delay.String()
}

// holds reports whether the fault keeps a packet from arriving.
func (f linkFault) holds(p packet) bool { return f.cut || f.writeMax > 0 && p.size > f.writeMax }

// network connects processes by ordered byte streams. Unlike the pipes of a memnet.Network, they
// have a buffer, so bytes can arrive after their sender has given up or exited.
type network struct {
	mu        sync.Mutex
	faults    map[link]linkFault
	listeners map[string]*listener
	conns     map[*conn]struct{} // open ends
}

// host is one process's access to the network.
type host struct {
	net  *network
	id   nodeID
	dead bool // guarded by net.mu
}

func newNetwork() *network {
	return &network{faults: map[link]linkFault{}, listeners: map[string]*listener{}, conns: map[*conn]struct{}{}}
}

// set replaces the fault of links; the zero fault heals them. What waits for a limited rate arrives.
func (n *network) set(fault linkFault, links ...link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if inbound := (link{c.peer.host.id, c.host.id}); n.faults[inbound].rate > 0 && slices.Contains(links, inbound) {
			c.peer.sending = time.Time{}
			for i := range c.inbox {
				c.inbox[i].due = time.Now().Add(latency)
			}
		}
		c.wake()
	}
	for _, l := range links {
		n.faults[l] = fault
	}
}

// reset breaks the connections over links, dropping the bytes in flight.
func (n *network) reset(links ...link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if slices.Contains(links, link{c.host.id, c.peer.host.id}) {
			c.abort()
			c.peer.abort()
		}
	}
}

// powerOff ends all traffic of a process. Other nodes notice only the silence.
func (h *host) powerOff() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.dead = true
	for c := range h.net.conns {
		if c.host == h {
			c.abort()
			c.peer.inbox = nil
			if c.peer.host.id == outside {
				c.peer.abort()
			}
		}
	}
}

// exit closes the connections of a process, as the kernel does when the process ends.
func (h *host) exit() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.dead = true
	for c := range h.net.conns {
		if c.host == h {
			c.send(packet{eof: true})
			c.abort()
		}
	}
}

// both returns the two directions between two machines.
func both(a, b nodeID) []link { return []link{{a, b}, {b, a}} }

// linksOf returns all links between a node and the other nodes.
func linksOf(id nodeID) (links []link) {
	for _, other := range id.others() {
		links = append(links, both(id, other)...)
	}
	return links
}

// packet is the bytes of one write, or the end of the stream.
type packet struct {
	data []byte // not yet read
	size int
	eof  bool
	due  time.Time
}

// conn is one end of a connection. Writes never block. The fields after signal are guarded by the
// network's lock.
type conn struct {
	host   *host
	peer   *conn
	signal chan struct{} // wakes the reader

	inbox    []packet
	sending  time.Time // until then a link with a limited rate carries earlier writes
	closed   bool
	deadline time.Time
}

func (c *conn) wake() {
	select {
	case c.signal <- struct{}{}:
	default:
	}
}

func (c *conn) abort() {
	c.closed, c.inbox = true, nil
	delete(c.host.net.conns, c)
	c.wake()
}

func (c *conn) send(p packet) {
	if c.peer.closed {
		return
	}
	fault, sent := c.host.net.faults[link{c.host.id, c.peer.host.id}], time.Now()
	if fault.rate > 0 {
		sent = sent.Add(max(c.sending.Sub(sent), 0) + time.Duration(p.size)*time.Second/time.Duration(fault.rate))
		c.sending = sent
	}
	p.due = sent.Add(latency + fault.delay)
	if c.peer.inbox = append(c.peer.inbox, p); len(c.peer.inbox) == 1 {
		c.peer.wake()
	}
}

func (c *conn) Write(b []byte) (int, error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if c.closed {
		return 0, net.ErrClosed
	}
	if len(b) > 0 {
		c.send(packet{data: slices.Clone(b), size: len(b)})
	}
	return len(b), nil
}

func (c *conn) Read(b []byte) (int, error) {
	for {
		n, next, err := c.take(b)
		if n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		if next.IsZero() {
			<-c.signal
			continue
		}
		timer := time.NewTimer(time.Until(next))
		select {
		case <-c.signal:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// take reads what has arrived. If nothing has, next is when to look again; zero: when woken.
func (c *conn) take(b []byte) (n int, next time.Time, err error) {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	now := time.Now()
	switch {
	case c.closed:
		return 0, next, net.ErrClosed
	case !c.deadline.IsZero() && !now.Before(c.deadline):
		return 0, next, os.ErrDeadlineExceeded
	case len(c.inbox) == 0 || c.host.net.faults[link{c.peer.host.id, c.host.id}].holds(c.inbox[0]):
		return 0, c.deadline, nil
	}
	p := &c.inbox[0]
	switch {
	case p.due.After(now) && !c.deadline.IsZero() && c.deadline.Before(p.due):
		return 0, c.deadline, nil
	case p.due.After(now):
		return 0, p.due, nil
	case p.eof:
		return 0, next, io.EOF
	}
	n = copy(b, p.data)
	if p.data = p.data[n:]; len(p.data) == 0 {
		c.inbox = c.inbox[1:]
	}
	return n, next, nil
}

func (c *conn) Close() error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if !c.closed {
		c.send(packet{eof: true})
		c.abort()
	}
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	c.deadline = t
	c.wake()
	return nil
}

// SetWriteDeadline fails once a client has hung up, which is how the server probes a connection
// without a socket.
func (c *conn) SetWriteDeadline(time.Time) error {
	c.host.net.mu.Lock()
	defer c.host.net.mu.Unlock()
	if c.peer.closed && c.peer.host.id == outside {
		return io.ErrClosedPipe
	}
	return nil
}

func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }
func (c *conn) LocalAddr() net.Addr           { return c.host.addr() }
func (c *conn) RemoteAddr() net.Addr          { return c.peer.host.addr() }

func (h *host) addr() net.Addr { return &net.UnixAddr{Name: h.id.String(), Net: "memory"} }

// listener accepts the connections to one address.
type listener struct {
	*memnet.Listener
	host *host
}

func (h *host) listen(address string) *listener {
	l := &listener{memnet.NewListener(), h}
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.net.listeners[address] = l
	return l
}

// dial connects to an address of the simulated network. It fails if either direction is cut.
func (h *host) dial(ctx context.Context, address string) (net.Conn, error) {
	n := h.net
	n.mu.Lock()
	l := n.listeners[address]
	if l == nil || h.dead || l.host.dead || n.faults[link{h.id, l.host.id}].cut || n.faults[link{l.host.id, h.id}].cut {
		n.mu.Unlock()
		return nil, memnet.ErrRefused
	}
	near := &conn{host: h, signal: make(chan struct{}, 1)}
	far := &conn{host: l.host, peer: near, signal: make(chan struct{}, 1)}
	near.peer = far
	n.conns[near], n.conns[far] = struct{}{}, struct{}{}
	n.mu.Unlock()
	return l.Offer(ctx, near, far)
}
