package kafkatest

import (
	"net"
	"sync"
)

// PipeListener is a net.Listener whose connections are in-memory pipes.
type PipeListener struct {
	Conns  chan net.Conn
	Closed chan struct{}
	once   sync.Once
}

// NewPipeListener returns an open listener.
func NewPipeListener() *PipeListener {
	return &PipeListener{Conns: make(chan net.Conn), Closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *PipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.Conns:
		return c, nil
	case <-l.Closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *PipeListener) Close() error {
	l.once.Do(func() { close(l.Closed) })
	return nil
}

// Addr implements net.Listener.
func (l *PipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// Dial returns a new connection once Accept has taken its other end.
func (l *PipeListener) Dial() net.Conn {
	here, there := net.Pipe()
	l.Conns <- there
	return here
}
