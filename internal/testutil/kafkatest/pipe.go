package kafkatest

import (
	"net"
	"sync"
)

// pipeListener is a listener whose connections are pipes in memory.
type PipeListener struct {
	Conns  chan net.Conn
	Closed chan struct{}
	once   sync.Once
}

func NewPipeListener() *PipeListener {
	return &PipeListener{Conns: make(chan net.Conn), Closed: make(chan struct{})}
}

func (l *PipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.Conns:
		return c, nil
	case <-l.Closed:
		return nil, net.ErrClosed
	}
}

func (l *PipeListener) Close() error {
	l.once.Do(func() { close(l.Closed) })
	return nil
}

func (l *PipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l *PipeListener) Dial() net.Conn {
	here, there := net.Pipe()
	l.Conns <- there
	return here
}
