package faultproxy

import (
	"context"
	"errors"
	"io"
	"net"
)

// Dial connects to the broker at address, and returns a connection that passes through the proxy.
// It returns net.ErrClosed after Close.
func (p *Proxy) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	broker, err := p.opt.Security.Dialer(dialTimeout)(ctx, network, address)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		_ = broker.Close()
		return nil, net.ErrClosed
	}
	ours, theirs := net.Pipe()
	p.running.Go(func() { p.serve(ours, broker) })
	return pipe{theirs}, nil
}

// pipe is a net.Pipe that fails like a socket, since clients do not take io.ErrClosedPipe for a
// network error.
type pipe struct{ net.Conn }

// Read implements io.Reader.
func (p pipe) Read(b []byte) (int, error) { return socketResult(p.Conn.Read(b)) }

// Write implements io.Writer.
func (p pipe) Write(b []byte) (int, error) { return socketResult(p.Conn.Write(b)) }

func socketResult(n int, err error) (int, error) {
	if errors.Is(err, io.ErrClosedPipe) {
		err = net.ErrClosed
	}
	return n, err
}
