package localcluster

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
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

var loopback = [4]byte{127, 0, 0, 1}

// port is a loopback port that is reserved by a socket that is bound but does not listen. The
// kernel assigns the port to no other socket, a listener that asks for it can still bind it, and
// without that listener connections are refused.
//
// Accepting and closing them would not do: franz-go looks for a new leader only if the dial fails.
type port struct {
	address netip.AddrPort
	socket  *os.File // nil where a port cannot be reserved
}

// reservePort reserves the given port, or a free one for 0.
func reservePort(number int) (port, error) {
	// Not every system can create a socket with close-on-exec set.
	syscall.ForkLock.RLock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return port{}, fmt.Errorf("create socket: %w", err)
	}
	p := port{socket: os.NewFile(uintptr(fd), "reserved port")}
	if p.address, err = bindLoopback(fd, number); err != nil {
		p.release()
		return port{}, fmt.Errorf("listen on 127.0.0.1:%d: %w", number, err)
	}
	if runtime.GOOS != "linux" { // BSD sockets let no listener share the port
		p.release()
		p.socket = nil
	}
	return p, nil
}

func bindLoopback(fd, number int) (netip.AddrPort, error) {
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return netip.AddrPort{}, err
	}
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: loopback, Port: number}); err != nil {
		return netip.AddrPort{}, err
	}
	bound, err := syscall.Getsockname(fd)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.AddrPortFrom(netip.AddrFrom4(loopback), uint16(bound.(*syscall.SockaddrInet4).Port)), nil
}

func (p port) release() {
	if p.socket != nil {
		_ = p.socket.Close() // nothing was written
	}
}

// reservePorts reserves count ports from first on, or free ones for 0. After an error it returns
// those that it has reserved.
func reservePorts(first, count int) ([]port, error) {
	var ports []port
	for i := range count {
		number := 0
		if first != 0 {
			number = first + i
		}
		p, err := reservePort(number)
		if err != nil {
			return ports, err
		}
		ports = append(ports, p)
	}
	return ports, nil
}
