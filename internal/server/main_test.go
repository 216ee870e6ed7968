package server

import (
	"bytes"
	"log/slog"
	"net"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/testutil/fakenode"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

// streamConn is a connection that reads from a byte slice and discards writes.
type streamConn struct {
	*bytes.Reader
	net.Conn // nil: the other methods are never called
	written  int
}

func (c *streamConn) Read(b []byte) (int, error)      { return c.Reader.Read(b) }
func (c *streamConn) Write(b []byte) (int, error)     { c.written += len(b); return len(b), nil }
func (c *streamConn) Close() error                    { return nil }
func (c *streamConn) RemoteAddr() net.Addr            { return &net.TCPAddr{} }
func (c *streamConn) SetReadDeadline(time.Time) error { return nil }

// apis is the dispatch table. Its handlers are bound to no server and must not be called.
var apis = new(Server).dispatchTable()

// newServer returns a server on node whose coordinator is not started.
func newServer(config Config, node *fakenode.Node, log *slog.Logger) (*Server, error) {
	return New(config, node, fakenode.NewCoordinator(node, log), new(fakenode.TransactionCoordinator), log, time.Now)
}
