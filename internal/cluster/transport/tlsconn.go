package transport

import (
	"bufio"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/security/clustersecret"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

const (
	// recordBytes is the plaintext of a full TLS record.
	recordBytes = 16 * kib
	// encryptBytes is how much is encrypted for one write to the socket.
	encryptBytes = 128 * kib
)

// tlsConn is a TLS connection with what the transport needs and tls.Conn lacks: a write that never
// waits, one system call for many records, and a Close that never waits for the peer. For that,
// tls.Conn writes its records to memory. Only one goroutine at a time may write.
type tlsConn struct {
	net.Conn // the socket
	owner    *TLS
	tls      *tls.Conn
	// own and peer are the secrets that have signed the two certificates.
	own, peer clustersecret.ID
	revoked   atomic.Bool // closed by TLS.SetKeys
	stream    atomic.Bool // carries a stream

	link   recordLink
	socket *rawsock.Writer
	plain  []byte // collects small pieces for one record
	// records were last taken from link, and unsent is their end that the socket has not taken.
	records, unsent []byte
}

// recordLink is the connection below a tls.Conn.
type recordLink struct {
	net.Conn
	in *bufio.Reader

	// mu guards the fields below, because tls.Conn also writes alerts while it reads.
	mu          sync.Mutex
	established bool // writes go to out
	out         []byte
}

func (l *recordLink) Read(b []byte) (int, error) { return l.in.Read(b) }

func (l *recordLink) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.established {
		return l.Conn.Write(b)
	}
	l.out = append(l.out, b...)
	return len(b), nil
}

// take returns the written records, and reuses spare for the next ones.
func (l *recordLink) take(spare []byte) (records []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	records = l.out
	l.out = spare[:0]
	return records
}

// newTLSConn returns a connection before its handshake. in reads nc, and side is tls.Client or
// tls.Server.
func newTLSConn(owner *TLS, nc net.Conn, in *bufio.Reader, side func(net.Conn, *tls.Config) *tls.Conn) *tlsConn {
	keys := owner.Keys()
	c := &tlsConn{
		Conn:   nc,
		owner:  owner,
		own:    keys.Signer(),
		link:   recordLink{Conn: nc, in: in},
		socket: rawsock.NewWriter(nc),
	}
	c.tls = side(&c.link, keys.Config(&c.peer))
	return c
}

// establish ends the handshake.
func (c *tlsConn) establish() error {
	c.link.established = true
	return c.owner.track(c)
}

func (c *tlsConn) trustedBy(keys *clustersecret.Keys) bool {
	return keys.Trusts(c.own) && keys.Trusts(c.peer)
}

// Close closes the socket without a close_notify alert, which could wait for a stalled peer. Frames
// have lengths, so a truncated one is noticed anyway.
func (c *tlsConn) Close() error {
	c.owner.untrack(c)
	return c.Conn.Close()
}

func (c *tlsConn) Read(b []byte) (int, error) { return c.tls.Read(b) }

func (c *tlsConn) Write(b []byte) (int, error) {
	if err := c.writePieces(net.Buffers{b}); err != nil {
		return 0, err
	}
	return len(b), nil
}

// tryWrite takes all of b or, if the connection has failed, nothing. It does not wait: what the
// socket has no room for stays in unsent, which must be empty before.
func (c *tlsConn) tryWrite(b []byte) int {
	if _, err := c.tls.Write(b); err != nil {
		return 0
	}
	c.records = c.link.take(c.records)
	c.unsent = c.records[c.socket.TryWrite(c.records):]
	return len(b)
}

// writePieces writes unsent and then the pieces, in full records.
func (c *tlsConn) writePieces(pieces net.Buffers) error {
	if err := c.writeUnsent(); err != nil {
		return err
	}

	c.plain = c.plain[:0]
	encrypted := 0
	for _, piece := range pieces {
		for len(piece) > 0 {
			n := min(len(piece), recordBytes-len(c.plain))
			record := piece[:n]
			piece = piece[n:]

			// Small pieces are collected, since each record has an overhead of its own.
			if n < recordBytes {
				c.plain = append(c.plain, record...)
				if len(c.plain) < recordBytes {
					continue
				}
				record = c.plain
				c.plain = c.plain[:0]
			}
			encrypted += recordBytes
			if err := c.encrypt(record, encrypted%encryptBytes == 0); err != nil {
				return err
			}
		}
	}
	return c.encrypt(c.plain, true)
}

// encrypt adds a record and, with flush, writes all records to the socket.
func (c *tlsConn) encrypt(record []byte, flush bool) error {
	if _, err := c.tls.Write(record); err != nil || !flush {
		return err
	}
	c.records = c.link.take(c.records)
	c.unsent = c.records
	return c.writeUnsent()
}

func (c *tlsConn) writeUnsent() error {
	if len(c.unsent) == 0 {
		return nil
	}
	_, err := c.socket.Write(c.unsent)
	c.unsent = nil
	return err
}
