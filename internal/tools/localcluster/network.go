package localcluster

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync"
	"syscall"
)

// network holds the sockets of one process, so that a kill can close them as the kernel would.
type network struct {
	mu   sync.Mutex
	open map[io.Closer]struct{} // nil after cut
}

func newNetwork() *network { return &network{open: make(map[io.Closer]struct{})} }

// listen is broker.Config.Bind.
func (n *network) listen(address netip.AddrPort) (net.Listener, error) {
	l, err := reacquire(syscall.EADDRINUSE, func() (net.Listener, error) { return net.Listen("tcp", address.String()) })
	if err == nil {
		err = n.add(l)
	}
	if err != nil {
		return nil, err
	}
	return listener{l, n}, nil
}

// dial is broker.Config.Dial.
func (n *network) dial(ctx context.Context, address string) (net.Conn, error) {
	return n.track(new(net.Dialer).DialContext(ctx, "tcp", address))
}

func (n *network) track(c net.Conn, err error) (net.Conn, error) {
	if err == nil {
		err = n.add(c)
	}
	if err != nil {
		return nil, err
	}
	return conn{c.(*net.TCPConn), n}, nil
}

// add registers a socket. After cut it closes the socket and returns net.ErrClosed.
func (n *network) add(socket io.Closer) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.open == nil {
		_ = socket.Close()
		return net.ErrClosed
	}
	n.open[socket] = struct{}{}
	return nil
}

// cut closes all sockets, including those that are opened later.
func (n *network) cut() {
	n.mu.Lock()
	defer n.mu.Unlock()
	// Listeners go first, so that a client whose connection breaks cannot connect again.
	for socket := range n.open {
		if _, ok := socket.(net.Listener); ok {
			_ = socket.Close()
		}
	}
	for socket := range n.open {
		_ = socket.Close()
	}
	n.open = nil
}

type listener struct {
	net.Listener
	network *network
}

func (l listener) Accept() (net.Conn, error) { return l.network.track(l.Listener.Accept()) }

// conn embeds the TCP connection to keep its writev and the server's check for a hang-up. The
// server does not use sendfile on it, and copies the batches instead.
type conn struct {
	*net.TCPConn
	network *network
}

func (c conn) Close() error {
	c.network.mu.Lock()
	delete(c.network.open, c.TCPConn)
	c.network.mu.Unlock()
	return c.TCPConn.Close()
}
