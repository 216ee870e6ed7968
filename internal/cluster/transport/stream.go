package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

// A stream is a TCP connection of its own that carries the bytes of the transport's user, so it
// shares no queue or call slot with Raft. It exists only between two processes that are attached to
// each other, and so have passed every check of a peer. It has no pings: it is closed when its
// peer's other connections are.

const (
	// streamsMax limits the streams to one peer and, separately, those from it.
	streamsMax = 256
	// streamDialsMax limits the concurrent stream handshakes with one peer, so that a burst does
	// not evict the handshake of a control or data connection there.
	streamDialsMax = handshakesMax / 16
	// streamHeadMax limits the head of a stream, in bytes. It has room for a client's user groups.
	streamHeadMax = 256 * kib
)

// StreamHandler decides on a stream that a peer has opened with the given head. If it returns nil,
// it owns the connection, and must read before it writes. Otherwise the peer gets the text of the
// error. ctx ends after 5 s.
type StreamHandler func(ctx context.Context, head []byte, nc net.Conn) error

// streams are those of one peer. They are guarded by peer.mu.
type streams struct {
	open   [directions]int
	ctx    context.Context // ends the open streams; nil if none was opened since the last end
	cancel context.CancelFunc
	dials  chan struct{} // semaphore
}

// end closes the open streams.
func (s *streams) end() {
	if s.ctx != nil {
		s.cancel()
		s.ctx = nil
	}
}

// streamSlot counts one stream against streamsMax until release is called.
type streamSlot struct {
	ctx     context.Context // ends when the stream must be closed
	process uint64          // of the peer
	release func()
}

// reserveStream fails with ErrNotConnected or ErrBusy.
func (p *peer) reserveStream(direction int) (streamSlot, error) {
	p.mu.Lock()
	defer p.mu.Unlock()

	s := &p.streams
	attached := p.current.Load()
	switch {
	case attached == nil || p.known.Load().Removed || p.ctx.Err() != nil:
		return streamSlot{}, ErrNotConnected
	case s.open[direction] >= streamsMax:
		return streamSlot{}, ErrBusy
	case s.ctx == nil:
		s.ctx, s.cancel = context.WithCancel(p.ctx)
	}

	s.open[direction]++
	release := sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		s.open[direction]--
	})
	return streamSlot{ctx: s.ctx, process: attached.process, release: release}, nil
}

// OpenStream opens a stream to a peer, whose Config.Streams gets head, of at most 256 KiB. The caller
// must close the stream. ctx limits only the opening, which takes at most 5 s.
//
// OpenStream fails at once with ErrNotConnected, ErrTooLarge or, at 256 open streams, ErrBusy.
// It returns a *RemoteError if the peer rejects the stream.
func (t *Transport) OpenStream(ctx context.Context, node NodeID, head []byte) (net.Conn, error) {
	p := t.peer(node)
	switch {
	case p == nil || !p.connected():
		return nil, ErrNotConnected
	case len(head) > streamHeadMax:
		return nil, ErrTooLarge
	}

	slot, err := p.reserveStream(dialed)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, errHandshakeTimeout)
	defer cancel()
	defer context.AfterFunc(slot.ctx, cancel)()

	s, err := p.dialStream(ctx, slot, head)
	if err == nil {
		return s, nil
	}

	slot.release()
	switch r, rejected := errors.AsType[*rejection](err); {
	case rejected:
		return nil, &RemoteError{r.text}
	case slot.ctx.Err() != nil:
		return nil, ErrNotConnected
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	return nil, cause(err)
}

// dialStream dials the address at which the peer is connected, and runs the handshake.
func (p *peer) dialStream(ctx context.Context, slot streamSlot, head []byte) (net.Conn, error) {
	select {
	case p.streams.dials <- struct{}{}:
		defer func() { <-p.streams.dials }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	c := p.out[control].Load()
	if c == nil {
		return nil, ErrNotConnected
	}

	nc, err := p.t.config.Dial(ctx, c.dialedAddress)
	if err != nil {
		return nil, err
	}

	free := context.AfterFunc(ctx, func() { nc.Close() })
	in := newFrameReader(rawsock.NewReader(nc), kib)
	err = p.greetStream(nc, in, slot.process, head)
	interrupted := !free()
	if interrupted && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		nc.Close()
		return nil, err
	}
	return newStream(nc, in, slot), nil
}

// greetStream runs the dialer's side of the handshake. Only the attached process gets the head.
func (p *peer) greetStream(nc net.Conn, in *frameReader, process uint64, head []byte) error {
	a, err := p.t.greet(nc, in, streamChannel, p.id)
	if err != nil {
		return err
	}
	if p.t.validateAccept(a, p.id) != nil || a.process != process {
		return ErrNotConnected
	}

	if err := writeFrame(nc, kindStream, head, nil); err != nil {
		return err
	}

	in.expect = kindSet(kindBegin, kindReject)
	f, err := in.next()
	if err == nil && f.kind == kindReject {
		return parseRejection(f.head)
	}
	return err
}

// acceptStream responds to the hello of a stream, and reads its head.
func (p *peer) acceptStream(nc net.Conn, in *frameReader, h hello, a accept) (handshaken, error) {
	slot, err := p.reserveStream(accepted)
	if err == nil && slot.process != h.process {
		slot.release()
		err = identityrules.ErrOccupied
	}
	if err != nil {
		return nil, reject(nc, &rejection{rejectRetry, fmt.Sprintf("stream from node %d: %v", p.id, err)})
	}

	var f frame
	err = writeFrame(nc, kindAccept, a.append(nil), nil)
	if err == nil {
		in.expect = kindSet(kindStream)
		f, err = in.next()
	}
	if err != nil {
		slot.release()
		return nil, err
	}
	return offeredStream{t: p.t, stream: newStream(nc, in, slot), head: f.head}, nil
}

// offeredStream is an accepted stream that Config.Streams has yet to see.
type offeredStream struct {
	t *Transport
	*stream
	head []byte
}

// serve implements handshaken. The stream leaves the pending handshakes before the dialer is told,
// which then starts its next one.
func (o offeredStream) serve(established func()) error {
	defer o.Close()
	established()

	ctx, cancel := context.WithTimeout(o.closed, handshakeTimeout)
	defer cancel()
	err := net.ErrClosed
	o.t.run(func() { err = o.t.config.Streams(ctx, o.head, o.stream) })
	if err != nil {
		return reject(o, &rejection{rejectRetry, err.Error()})
	}

	err = writeFrame(o, kindBegin, nil, nil)
	if err == nil {
		<-o.closed.Done()
	}
	return err
}

// stream is the connection of a stream.
type stream struct {
	net.Conn
	socket  net.Conn   // below TLS
	in      io.Reader  // reads Conn, and may have its next bytes
	writing sync.Mutex // a tlsConn allows one writer at a time
	slot    streamSlot
	closed  context.Context // ends by Close, or with the slot's context
	cancel  context.CancelFunc
}

func newStream(nc net.Conn, in *frameReader, slot streamSlot) *stream {
	s := &stream{Conn: nc, socket: nc, in: in.in, slot: slot}
	if secure, ok := nc.(*tlsConn); ok {
		secure.stream.Store(true)
		s.socket = secure.Conn
	}
	s.closed, s.cancel = context.WithCancel(slot.ctx)
	context.AfterFunc(s.closed, func() { s.Close() })
	return s
}

func (s *stream) Read(b []byte) (int, error) { return s.in.Read(b) }

func (s *stream) Write(b []byte) (int, error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.Conn.Write(b)
}

// Close is idempotent and always returns nil.
func (s *stream) Close() error {
	s.Conn.Close()
	s.slot.release()
	s.cancel()
	return nil
}

// NetConn returns the socket, only for finding out whether the peer has closed it.
func (s *stream) NetConn() net.Conn { return s.socket }
