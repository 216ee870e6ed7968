package clientsecurity

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
)

// EarlyCloseAsDialError returns a connection that reports a dial error if the broker closes it
// before it has sent anything. The error wraps the original, so Explain can still tell a wrong TLS
// setting.
//
// A node that waits for its admission closes connections like that, and so does a proxy in front of
// a dead broker. franz-go would blame the TLS settings and fail the request. After a dial error it
// tries another broker, and looks up coordinators again. That repeats no change, because its first
// request on a connection is ApiVersions.
//
// kgo.AlwaysRetryEOF is not enough. It keeps asking the same coordinator, and it also retries at a
// port that requires a login, which closes the connection after ApiVersions.
func EarlyCloseAsDialError(conn net.Conn) net.Conn { return &earlyCloseConn{Conn: conn} }

type earlyCloseConn struct {
	net.Conn
	responded atomic.Bool
}

func (c *earlyCloseConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.responded.Store(true)
	}
	return n, c.convert(err)
}

func (c *earlyCloseConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	return n, c.convert(err)
}

// NetConn returns the underlying connection, as the method of tls.Conn does.
func (c *earlyCloseConn) NetConn() net.Conn { return c.Conn }

func (c *earlyCloseConn) convert(err error) error {
	if c.responded.Load() || !closedByPeer(err) {
		return err
	}
	return &net.OpError{Op: "dial", Net: "tcp", Addr: c.RemoteAddr(), Err: err}
}

func closedByPeer(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}
