package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/security/clustersecret"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

const (
	// tlsFirstByte starts a TLS handshake, and differs from the first byte of magic.
	tlsFirstByte = 0x16
	// The connections of a removed secret are closed revokePause apart, or faster if that would
	// take longer than revokeTime. Each is then replaced before the next closes, so that no peer is
	// taken for down.
	revokePause = 200 * time.Millisecond
	revokeTime  = 3 * time.Second
)

// DialFunc opens a connection to a peer address. The context carries the timeout.
type DialFunc = func(ctx context.Context, address string) (net.Conn, error)

// TLSError means that two nodes differ in their cluster secrets, or in whether they use TLS. Its
// text does not vary between attempts, and contains no free text from the peer.
type TLSError struct{ text string }

func (e *TLSError) Error() string { return e.text }

// ErrTLSRequired is the error of a plaintext dial that a running node has rejected.
var ErrTLSRequired = &TLSError{"the peer requires TLS: start this node with the same --cluster-secret-file"}

var (
	errNoTLSResponse = &TLSError{"the peer closed the connection without responding to TLS: " +
		"if it has no --cluster-secret-file yet, start this node with --peer-tls=optional"}
	errUnexpectedTLS = &TLSError{"the peer uses TLS, but this node has no --cluster-secret-file or has --peer-tls=off"}
	errSecretRemoved = errors.New("cluster secret was removed")

	plaintextRejected = &rejection{rejectPlaintext, "the dialing node uses plaintext, but the listening node requires TLS: " +
		"start both with the same --cluster-secret-file"}
)

// TLS secures the connections of one node with mutual TLS. A nil *TLS means plaintext. It is safe
// for concurrent use.
type TLS struct {
	optional bool

	mu    sync.Mutex
	keys  *clustersecret.Keys
	conns map[*tlsConn]struct{} // the open connections
}

// NewTLS returns a TLS. If it is optional, the node also accepts plaintext, and dials again in
// plaintext if a peer does not respond to TLS. A wrong secret never leads to plaintext.
func NewTLS(keys *clustersecret.Keys, optional bool) *TLS {
	return &TLS{optional: optional, keys: keys, conns: make(map[*tlsConn]struct{})}
}

// Keys returns the keys in use.
func (s *TLS) Keys() *clustersecret.Keys {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keys
}

// SetKeys replaces the keys at once. It then closes the connections on which either side has used a
// secret that is no longer trusted, which takes up to 3 s unless ctx ends.
func (s *TLS) SetKeys(ctx context.Context, keys *clustersecret.Keys) {
	s.mu.Lock()
	s.keys = keys
	var revoked, streams []*tlsConn
	for c := range s.conns {
		switch {
		case c.trustedBy(keys):
		case c.stream.Load(): // needs no pause, and must not shorten those of the others
			streams = append(streams, c)
		default:
			revoked = append(revoked, c)
		}
	}
	s.mu.Unlock()

	// Close untracks a connection under s.mu, so the lock must be free by now.
	for _, c := range streams {
		c.Close()
	}

	for _, c := range revoked {
		c.revoked.Store(true)
		c.Close()
		delay.Sleep(ctx, min(revokePause, revokeTime/time.Duration(len(revoked))))
	}
}

// track registers a connection after its handshake, during which the keys may have changed.
func (s *TLS) track(c *tlsConn) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !c.trustedBy(s.keys) {
		return errSecretRemoved
	}
	s.conns[c] = struct{}{}
	return nil
}

func (s *TLS) untrack(c *tlsConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

func (s *TLS) required() bool { return s != nil && !s.optional }

// Dialer returns the Config.Dial that secures the connections of dial. A nil dial means TCP.
func (s *TLS) Dialer(dial DialFunc) DialFunc {
	if dial == nil {
		dial = dialTCP
	}
	if s == nil {
		return dial
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := dial(ctx, address)
		if err != nil {
			return nil, err
		}

		free := context.AfterFunc(ctx, func() { nc.Close() })
		c, err := s.connect(nc)
		if free() && err == nil {
			return c, nil
		}

		c.Close()
		switch {
		case ctx.Err() != nil:
			return nil, fmt.Errorf("TLS handshake: %w", ctx.Err())
		case err == errNoTLSResponse && s.optional:
			return dial(ctx, address)
		}
		return nil, err
	}
}

// connect runs the dialer's side of the TLS handshake. The caller closes the result, also after an
// error. In TLS 1.3 the client finishes before the server has checked its certificate, so the
// acceptor confirms with the magic.
func (s *TLS) connect(nc net.Conn) (*tlsConn, error) {
	received := &meteredReader{Reader: rawsock.NewReader(nc)}
	c := newTLSConn(s, nc, bufio.NewReaderSize(received, readAhead), tls.Client)
	err := c.tls.Handshake()
	if err == nil {
		_, err = io.ReadFull(c, make([]byte, len(magic)))
	}

	switch {
	case err == nil:
		return c, c.establish()
	case received.bytes.Load() == 0 && closedByPeer(err):
		return c, errNoTLSResponse
	}
	return c, c.explain(err)
}

func closedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrClosedPipe) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// accept runs the acceptor's side of the TLS handshake. in reads nc, and has its first bytes.
func (s *TLS) accept(nc net.Conn, in *bufio.Reader) (*tlsConn, error) {
	if s == nil {
		return nil, errUnexpectedTLS
	}

	c := newTLSConn(s, nc, in, tls.Server)
	err := c.tls.Handshake()
	if err == nil {
		_, err = c.tls.Write([]byte(magic))
	}
	if err != nil {
		return nil, c.explain(err)
	}
	return c, c.establish()
}

// explain returns a *TLSError if a handshake has failed because of the secrets.
func (c *tlsConn) explain(err error) error {
	switch op, ok := errors.AsType[*net.OpError](err); {
	case errors.Is(err, clustersecret.ErrUntrusted):
		return &TLSError{err.Error()}
	case ok && op.Op == "remote error" && op.Err.Error() == "tls: bad certificate": // the alert's type is not exported
		return &TLSError{fmt.Sprintf("%v: this node uses secret %s, which the peer does not trust", clustersecret.ErrUntrusted, c.own)}
	}
	return err
}

// TLSMismatch returns why the last dial of a node has failed if that is a *TLSError, or else nil.
func (t *Transport) TLSMismatch(node NodeID) *TLSError {
	if p := t.peer(node); p != nil {
		return p.tlsMismatch.Load()
	}
	return nil
}
