// Package faultproxy is a TCP proxy between Kafka clients and a broker that injects seeded network
// faults: lost responses, closed connections, delays and fragmentation. It is used to force
// retries.
//
// Either the broker advertises the proxy's address (Start), or the client connects to all brokers
// through the proxy's dialer (New), so nothing is rewritten. The proxy only knows that requests and
// responses are length-prefixed frames, and that a request starts with its API key. A Holder delays
// a request until the client has gone on without it.
//
//  1. Frames are delivered in order and, without Options.Rewrite, unchanged. As with TCP, nothing
//     follows lost data in the same direction of a connection.
//  2. A fault is counted when it has happened, not when it is drawn.
//  3. The faults of the n-th connection depend only on the seed, n and its frames. Which client
//     gets that connection is not deterministic.
//  4. An invalid frame length and an unreachable broker are not injected faults: they close the
//     connection and are reported by Err.
//  5. Every frame is checked against Options.MaxFrameBytes before it is allocated.
//  6. Close returns after all of the proxy's goroutines have exited.
//
// Data flow: client -> link.relayRequests -> broker -> link.relayResponses -> client.
package faultproxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// Options configure a Proxy. Start requires Broker. A zero rate disables the fault.
type Options struct {
	Broker string // HOST:PORT; the broker need not be up until the first client connects
	// Security has the TLS layer to the broker, if any. Clients reach the proxy in plaintext, so that
	// it sees whole frames, and log in through it.
	Security *clientsecurity.Config
	Seed     uint64
	Rates    Rates
	// MaxDelay limits a delay. Default 20 ms.
	MaxDelay time.Duration
	// MaxFragmentBytes limits the size of a fragment. Default 16.
	MaxFragmentBytes int
	// MaxFrameBytes limits a frame, in bytes after the length field. Default 128 MiB.
	MaxFrameBytes int
	// OnRequest is called before a complete request is forwarded, and OnResponse for every response
	// from the broker, delivered or not. conn is the connection number. frame includes the length
	// field and is only valid during the call. Calls are serialized per connection and direction,
	// and otherwise concurrent. Both may be nil.
	OnRequest, OnResponse func(conn uint64, frame []byte)
	// MustDrop, if set, is called like OnResponse and after it. If it returns true, the response
	// gets DropAndClose, whatever the rates, and even while faults are paused.
	MustDrop func(conn uint64, frame []byte) bool
	// MustHang is like MustDrop, for DropAndHang.
	MustHang func(conn uint64, frame []byte) bool
	// Rewrite, if set, is called like OnResponse and before it. It returns the response to deliver,
	// so that a test can give a client an error that is hard to provoke.
	Rewrite func(conn uint64, frame []byte) []byte
}

func (o Options) withDefaults() Options {
	if o.MaxDelay == 0 {
		o.MaxDelay = 20 * time.Millisecond
	}
	if o.MaxFragmentBytes == 0 {
		o.MaxFragmentBytes = 16
	}
	if o.MaxFrameBytes == 0 {
		o.MaxFrameBytes = 128 << 20
	}
	return o
}

// dialTimeout limits connecting to a broker.
const dialTimeout = 5 * time.Second

// Proxy relays connections until Close is called.
type Proxy struct {
	opt      Options
	listener net.Listener // nil unless the proxy is from Start
	counts   [numFaults]atomic.Int64
	paused   atomic.Bool
	running  sync.WaitGroup

	mu     sync.Mutex
	closed bool
	opened uint64 // connections so far
	links  map[*link]struct{}
	err    error // returned by Err
}

// Start starts a proxy on a free loopback port.
func Start(opt Options) (*Proxy, error) {
	p, err := New(opt)
	if err != nil {
		return nil, err
	}
	if p.listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	p.running.Go(p.accept)
	return p, nil
}

// New returns a proxy without a listener. Clients connect through Dial.
func New(opt Options) (*Proxy, error) {
	if err := opt.Rates.check(); err != nil {
		return nil, err
	}
	return &Proxy{opt: opt.withDefaults(), links: make(map[*link]struct{})}, nil
}

// Addr returns the HOST:PORT for clients of a proxy from Start.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Counts returns how often each fault has happened so far.
func (p *Proxy) Counts() Counts {
	var c Counts
	for f := range p.counts {
		c[f] = p.counts[f].Load()
	}
	return c
}

// PauseFaults pauses or resumes fault injection, which is initially on. A hung connection stays
// hung.
func (p *Proxy) PauseFaults(paused bool) { p.paused.Store(paused) }

// Connections returns how many connections clients have opened so far.
func (p *Proxy) Connections() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.opened
}

// Err returns the first error that was not an injected fault, or nil.
func (p *Proxy) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// Close closes all connections and waits for the proxy's goroutines.
func (p *Proxy) Close() error {
	p.mu.Lock()
	p.closed = true
	for l := range p.links {
		l.closeBoth()
	}
	p.mu.Unlock()
	defer p.running.Wait()
	if p.listener == nil {
		return nil
	}
	if err := p.listener.Close(); err != nil {
		return fmt.Errorf("close the listener: %w", err)
	}
	return nil
}

// fail records the first error that occurs before Close.
func (p *Proxy) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err == nil && !p.closed {
		p.err = err
	}
}

func (p *Proxy) accept() {
	for {
		client, err := p.listener.Accept()
		if err != nil {
			if !errors.Is(err, net.ErrClosed) {
				p.fail(fmt.Errorf("accept a client: %w", err))
			}
			return
		}
		p.running.Go(func() {
			broker, err := p.opt.Security.Dialer(dialTimeout)(context.Background(), "tcp", p.opt.Broker)
			if err != nil {
				p.fail(fmt.Errorf("connect to the broker: %w", err))
				_ = client.Close()
				return
			}
			p.serve(client, broker, nil)
		})
	}
}

// serve relays between two connections until one ends, and closes both.
func (p *Proxy) serve(client, broker net.Conn, holder *Holder) {
	l := &link{proxy: p, holder: holder, client: client, broker: broker, ended: make(chan struct{})}
	p.mu.Lock()
	p.opened++
	l.number = p.opened
	p.links[l] = struct{}{}
	if p.closed { // Close ran before this link was registered
		l.closeBoth()
	}
	p.mu.Unlock()
	l.run()
	p.mu.Lock()
	delete(p.links, l)
	p.mu.Unlock()
}

// Dial connects to the broker at address, and returns a connection that passes through the proxy.
// It returns net.ErrClosed after Close.
//
// The end of ctx does not interrupt it, because a broker takes an abandoned TLS handshake for a
// sign that the client does not trust its certificate, and logs a warning.
func (p *Proxy) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return p.dial(ctx, network, address, nil)
}

func (p *Proxy) dial(ctx context.Context, network, address string, holder *Holder) (net.Conn, error) {
	broker, err := p.opt.Security.Dialer(dialTimeout)(context.WithoutCancel(ctx), network, address)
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
	p.running.Go(func() { p.serve(ours, broker, holder) })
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
