package broker

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// listenerSet is a net.Listener over several TCP sockets. It returns their connections unwrapped,
// because sendfile needs a *net.TCPConn.
type listenerSet struct {
	sockets []net.Listener // not changed after the first Accept
	main    net.Addr       // see MainAddress
	skipped []*ListenError // further addresses of a name that could not be bound

	start    sync.Once
	accepted chan acceptResult
	closed   chan struct{}
	close    func() error
	running  sync.WaitGroup
}

type acceptResult struct {
	conn net.Conn
	err  error
}

func newListenerSet() *listenerSet {
	s := &listenerSet{accepted: make(chan acceptResult), closed: make(chan struct{})}
	s.close = sync.OnceValue(func() error {
		s.start.Do(func() {}) // a later Accept starts no goroutines
		close(s.closed)
		defer s.running.Wait()
		return closeAll(s.sockets)
	})
	return s
}

// Accept implements net.Listener. Until its first call, connections wait in the kernel's queue.
func (s *listenerSet) Accept() (net.Conn, error) {
	select {
	case result := <-s.incoming():
		return result.conn, result.err
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// incoming starts accepting, and returns the channel of the results.
func (s *listenerSet) incoming() <-chan acceptResult {
	s.start.Do(func() {
		for _, socket := range s.sockets {
			s.running.Go(func() { s.forward(socket) })
		}
	})
	return s.accepted
}

// forward hands a socket's connections and errors to Accept, whose caller thus sets the pace.
func (s *listenerSet) forward(socket net.Listener) {
	for {
		conn, err := socket.Accept()
		select {
		case s.accepted <- acceptResult{conn, err}:
		case <-s.closed:
			if err == nil {
				_ = conn.Close()
			}
			return
		}
	}
}

// Close implements net.Listener. Later calls return the first result.
func (s *listenerSet) Close() error { return s.close() }

// Addr implements net.Listener.
func (s *listenerSet) Addr() net.Addr { return s.main }

// String lists the addresses of all sockets.
func (s *listenerSet) String() string {
	var all []string
	for _, socket := range s.sockets {
		all = append(all, socket.Addr().String())
	}
	return strings.Join(all, ",")
}

// isPublic reports whether other machines can reach a socket.
func (s *listenerSet) isPublic() bool {
	return slices.ContainsFunc(s.sockets, func(socket net.Listener) bool { return !addressOf(socket).Addr().IsLoopback() })
}

// covering returns the socket that is bound to address, or to the wildcard with its port. Go's
// wildcard sockets accept both IP versions.
func (s *listenerSet) covering(address netip.AddrPort) (net.Listener, bool) {
	for _, socket := range s.sockets {
		bound := addressOf(socket)
		if bound == address || bound.Addr().IsUnspecified() && bound.Port() == address.Port() {
			return socket, true
		}
	}
	return nil, false
}

// closeFrom closes and removes all but the first count sockets.
func (s *listenerSet) closeFrom(count int) error {
	err := closeAll(s.sockets[count:])
	s.sockets = s.sockets[:count]
	return err
}

func closeAll(sockets []net.Listener) error {
	var errs []error
	for _, socket := range sockets {
		errs = append(errs, socket.Close())
	}
	return errors.Join(errs...)
}

func addressOf(socket net.Listener) netip.AddrPort {
	address := socket.Addr().(*net.TCPAddr).AddrPort()
	return netip.AddrPortFrom(address.Addr().Unmap(), address.Port())
}

const (
	// clientPatience is how long after the start connections still queue for a node that waits. It
	// covers the first start of a cluster.
	clientPatience = 5 * time.Second
	// turnAwayInterval is how often a starting broker checks whether its node waits.
	turnAwayInterval = 100 * time.Millisecond
)

// turnAwayWhileWaiting closes the connections of clients while the node waits for something that may
// never come, such as its admission. They then try another broker instead of running into their
// timeouts. It does so until stop is called.
func (b *Broker) turnAwayWhileWaiting() (stop func()) {
	done := make(chan struct{})
	var all sync.WaitGroup
	for _, l := range b.kafka {
		all.Go(func() {
			var incoming <-chan acceptResult // nil while connections queue
			for check := time.After(clientPatience); ; {
				select {
				case <-done:
					return
				case <-check:
					if check, incoming = time.After(turnAwayInterval), nil; *b.waiting.Load() != "" {
						incoming = l.sockets.incoming()
					}
				case result := <-incoming:
					if result.err != nil { // most likely out of file descriptors
						incoming = nil
					} else {
						_ = result.conn.Close()
					}
				}
			}
		})
	}
	return func() {
		close(done)
		all.Wait()
	}
}
