// Package memnet connects servers and clients in memory, so that their tests can run in the virtual
// time of testing/synctest. A Listener is enough for one server. A Network adds addresses and faults.
//
// Connections are pipes without a buffer, so a reader that stalls blocks its writer at once. A test
// that needs another model of a link passes its own connections to Listener.Offer.
package memnet

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
)

// ErrRefused means that nothing accepted a connection.
var ErrRefused = errors.New("connection refused")

// Listener is a net.Listener without a backlog: a dial waits for Accept.
type Listener struct {
	address string
	pending chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// NewListener returns an open listener that belongs to no Network.
func NewListener() *Listener {
	return &Listener{pending: make(chan net.Conn), closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.pending:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns the address given to Network.Listen if that is IP:PORT, or else an empty address.
func (l *Listener) Addr() net.Addr {
	address, _ := netip.ParseAddrPort(l.address)
	return net.TCPAddrFromAddrPort(address)
}

// Offer waits until Accept has taken the server's end of a connection, and returns the client's.
// If the listener closes or ctx ends first, it closes both ends and returns ErrRefused.
func (l *Listener) Offer(ctx context.Context, client, server net.Conn) (net.Conn, error) {
	select {
	case l.pending <- server:
		return client, nil
	case <-l.closed:
	case <-ctx.Done():
	}
	return nil, errors.Join(ErrRefused, client.Close(), server.Close())
}

// Deliver waits until Accept has taken the server's end of a connection. The listener must be open.
func (l *Listener) Deliver(server net.Conn) { l.pending <- server }

// Dial returns a new connection once Accept has taken its other end. The listener must be open.
func (l *Listener) Dial() net.Conn {
	client, server := net.Pipe()
	l.Deliver(server)
	return client
}
