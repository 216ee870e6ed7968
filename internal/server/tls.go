package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

const (
	// tlsWriteBytes is how much of a response is encrypted before a write: four records.
	tlsWriteBytes = 64 << 10
	// tlsRecordsBytes bounds the size of those records.
	tlsRecordsBytes = tlsWriteBytes + 1<<10
	// tlsLoginBytes limits what a client sends before it is admitted. Package tls would buffer a
	// certificate message of 256 KiB for each pending login.
	tlsLoginBytes = 96 << 10
	// lingerTimeout and lingerBytes limit the wait for a client to close after a failed handshake.
	lingerTimeout, lingerBytes = time.Second, 64 << 10
)

var (
	errPlaintextOnTLS     = errors.New("client sent plaintext to a TLS listener; it needs security.protocol SSL or SASL_SSL")
	errTLSLoginTooLarge   = errors.New("client sent more than 96 KiB before its login")
	errHandshakeAbandoned = errors.New("client closed the connection; it timed out or does not trust the certificate")
	errTLSOnPlaintext     = errors.New("client sent a TLS handshake to a plaintext listener; it needs security.protocol PLAINTEXT or SASL_PLAINTEXT")
)

// isTLSHello reports whether the length field of a frame is the start of a TLS handshake record.
func isTLSHello(length [4]byte) bool { return length[0] == 22 && length[1] == 3 && length[2] <= 4 }

// handshakeTLS runs the handshake on a TLS listener, and takes the principal from the client's
// certificate unless the listener has SASL. It has no deadline: abort ends it.
func (c *connection) handshakeTLS(ctx context.Context) error {
	if c.tls == nil {
		return nil
	}
	if err := c.tls.Handshake(); err != nil {
		return c.handshakeFailure(err)
	}
	l, chain := c.session.Listener, c.tls.ConnectionState().PeerCertificates
	if len(chain) == 0 || len(l.SASL) > 0 {
		return nil
	}
	subject, err := security.Subject(chain[0])
	if err != nil {
		return c.handshakeFailure(err)
	}
	principal, err := l.PrincipalRules.Principal(l.PrincipalPrefix, subject)

	var id sasl.Identity
	if err == nil {
		id, err = c.server.Logins.AdmitSubject(ctx, principal, l.LocalUsers)
	}
	if err == nil {
		err = c.watchIdentity(id)
	}
	if err != nil {
		c.server.Audit(c.session, audit.Event{Kind: audit.Login, Principal: id.Principal, Action: "SSL", Result: err.Error()})
		return c.handshakeFailure(err)
	}

	c.session.Principal = principal
	c.sasl.mechanism = "SSL"
	c.server.Audit(c.session, audit.Event{Kind: audit.Login, Action: "SSL", Result: audit.OK})
	return nil
}

// handshakeFailure counts and logs a failed handshake, and returns the reason for closing.
func (c *connection) handshakeFailure(err error) error {
	switch {
	case closed(c.aborted) || closed(c.stopping):
		return quiet(err)
	case c.tls.socket.received == 0 && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)):
		return quiet(errClientClosed) // a health check
	}
	if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && header.Conn != nil {
		// No alert is sent: Java would read it as a length and run out of memory, while clients
		// take a closed connection for a sign of the wrong protocol.
		err = errPlaintextOnTLS
	} else if errors.Is(err, io.EOF) {
		err = errHandshakeAbandoned
	} else if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		c.server.Audit(c.session, audit.Event{Kind: audit.Login, Action: "SSL", Result: err.Error()})
	}
	return c.wrongTransport(err)
}

// wrongTransport counts a client that does not speak the listener's protocol, and logs it at a
// limited rate. It returns the reason for closing.
func (c *connection) wrongTransport(err error) error {
	name := c.session.Listener.Name
	c.server.Metrics.HandshakeFailures.WithLabelValues(name).Inc()
	if suppressed, ok := c.server.handshakeLog.AllowKey(c.server.Now(), name); ok {
		c.server.Log.Warn("TLS handshake failed", "listener", name, "remote", c.nc.RemoteAddr().String(),
			"error", fmt.Sprintf("%.500s", err), "suppressed", suppressed)
	}
	c.linger()
	return quiet(err)
}

// linger ends the sending side and discards what the client has sent. Closing with unread data
// would reset the connection, and the client would report that in place of the alert.
func (c *connection) linger() {
	if tcp, ok := c.nc.(*net.TCPConn); ok && tcp.CloseWrite() == nil {
		defer time.AfterFunc(lingerTimeout, func() { tcp.Close() }).Stop()
		_, _ = io.CopyN(io.Discard, tcp, lingerBytes)
	}
}

// tlsConn is the TLS layer of a connection. Deadlines, hang-up probes and Close go to the socket
// below it, because tls.Conn.Close can wait for a stalled client.
type tlsConn struct {
	*tls.Conn
	socket tlsSocket
}

func newTLSConn(nc net.Conn, config *tls.Config) *tlsConn {
	t := &tlsConn{socket: tlsSocket{Conn: nc, in: rawsock.NewReader(nc), out: rawsock.NewWriter(nc)}}
	t.Conn = tls.Server(&t.socket, config)
	return t
}

// recordBuffers holds buffers for the records of tlsWriteBytes.
var recordBuffers = sync.Pool{New: func() any { return new([tlsRecordsBytes]byte) }}

// Write encrypts b and writes several records at a time, where tls.Conn makes a system call for
// each. One goroutine at a time may call it.
func (t *tlsConn) Write(b []byte) (n int, err error) {
	if len(b) <= tlsWriteBytes/4 {
		return t.Conn.Write(b)
	}
	buffer := recordBuffers.Get().(*[tlsRecordsBytes]byte)
	defer recordBuffers.Put(buffer)
	for n < len(b) {
		t.socket.bufferWrites(buffer[:0])
		written, err := t.Conn.Write(b[n:min(len(b), n+tlsWriteBytes)])
		if err = errors.Join(err, t.socket.flush()); err != nil {
			return n, err
		}
		n += written
	}
	return n, nil
}

// notifyClose sends the close_notify alert if that needs no waiting. Without it, OpenSSL reports an
// error when an idle connection is closed. Any goroutine may call it, before it closes the socket.
func (t *tlsConn) notifyClose() {
	if !t.socket.mu.TryLock() {
		return // a write is waiting for the client
	}
	t.socket.closing = true
	t.socket.mu.Unlock()
	_ = t.CloseWrite() // fails during the handshake
}

// tlsSocket is the socket as package tls sees it.
type tlsSocket struct {
	net.Conn
	in       *rawsock.Reader
	received int // bytes before admitted was set
	admitted bool

	// mu orders the writes of responses and those of a read, which answers key updates.
	mu       sync.Mutex
	out      *rawsock.Writer
	buffered []byte // not nil between bufferWrites and flush
	closing  bool   // writes must not wait
}

func (s *tlsSocket) Read(b []byte) (int, error) {
	if s.admitted {
		return s.in.Read(b)
	}
	if s.received == tlsLoginBytes {
		return 0, errTLSLoginTooLarge
	}
	n, err := s.in.Read(b[:min(len(b), tlsLoginBytes-s.received)])
	s.received += n
	return n, err
}

func (s *tlsSocket) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buffered != nil {
		s.buffered = append(s.buffered, b...)
		return len(b), nil
	}
	return s.writeThrough(b)
}

// bufferWrites makes writes append to buffer until flush.
func (s *tlsSocket) bufferWrites(buffer []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.buffered = buffer
}

func (s *tlsSocket) flush() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.writeThrough(s.buffered)
	s.buffered = nil
	return err
}

func (s *tlsSocket) writeThrough(b []byte) (int, error) {
	if s.closing {
		return s.out.TryWrite(b), net.ErrClosed
	}
	return s.out.Write(b)
}
