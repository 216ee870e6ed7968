package httplimit

import (
	"bytes"
	"container/list"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/panics"
)

var errHeaderLines = errors.New("too many header lines")

// limitConn has a place of its listener until it is closed. It is above TLS, so that it can count the
// lines of a header: net/http limits only its bytes, which can take twenty times as much memory.
type limitConn struct {
	net.Conn
	socket    net.Conn // below TLS
	listener  *limitListener
	handshake sync.Once
	panicked  error // of the handshake

	inHeader    atomic.Bool
	headerLines atomic.Int32

	// These are guarded by listener.mu.
	crowd   crowd
	member  *list.Element // in its crowd, or nil
	since   time.Time     // of joining the crowd
	owner   *string       // of the admitted request, or nil
	running bool          // that request does not wait
	wake    chan struct{} // closed when a waiting request starts
	dropped bool
}

// Read implements net.Conn.
func (c *limitConn) Read(b []byte) (int, error) {
	c.handshake.Do(func() {
		c.panicked = c.listener.options.Panics.Run(panics.HTTP, c.shakeHands, "remote", c.RemoteAddr().String())
	})
	if c.panicked != nil {
		return 0, io.EOF // net/http would respond to another error, and so resume the handshake
	}

	if !c.inHeader.Load() {
		return c.Conn.Read(b)
	}
	// net/http reads on only if the header is incomplete, so no line of a body counts.
	if c.headerLines.Load() > headerLinesMax {
		return 0, errHeaderLines
	}
	n, err := c.Conn.Read(b)
	c.headerLines.Add(int32(bytes.Count(b[:n], []byte("\n"))))
	return n, err
}

// shakeHands runs the TLS handshake, if there is one. After a failure all reads and writes fail.
func (c *limitConn) shakeHands() {
	secure, ok := c.Conn.(*tls.Conn)
	if !ok {
		return
	}
	o := &c.listener.options
	_ = c.SetWriteDeadline(o.Now().Add(requestTimeout)) // else the handshake fails too
	err := secure.Handshake()
	if err == nil || errors.Is(err, io.EOF) { // EOF is a TCP health check
		return
	}
	if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && header.Conn != nil {
		_, _ = io.WriteString(c.socket, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n")
	}
	if suppressed, ok := c.listener.handshakes.Allow(o.Now()); ok {
		o.Log.Warn("TLS handshake failed on the HTTP port", "remote", c.RemoteAddr().String(), "reason", loglimit.Text(err.Error()), "suppressed", suppressed)
	}
}

// Close implements net.Conn.
func (c *limitConn) Close() error {
	err := c.Conn.Close()
	c.listener.mu.Lock()
	defer c.listener.mu.Unlock()
	c.listener.drop(c)
	return err
}
