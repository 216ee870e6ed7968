package transport

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/testutil/crashtest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// faultyConn panics when it is read.
type faultyConn struct{ net.Conn }

func (faultyConn) Read([]byte) (int, error) { panic("planted") }

func queryOn(ctx context.Context, l *memnet.Listener) error {
	_, err := BootstrapQuery(ctx, func(context.Context, string) (net.Conn, error) { return l.Dial(), nil }, "", []byte("who?"))
	return err
}

func TestPanicInHandshakeEndsOnlyItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, guard := memnet.NewListener(), panics.NewGuard(discard, time.Now)
		here := Listen(l, nil, discard, guard, func(query []byte) []byte { return query })
		defer here.Close()

		dialed, accepted := net.Pipe()
		l.Deliver(faultyConn{accepted})
		_, _ = io.Copy(io.Discard, dialed)
		synctest.Wait()

		if n, pending := guard.Count(panics.Peer), len(here.handshakes[silent]); n != 1 || pending != 0 {
			t.Errorf("counted %d panics, and %d handshakes are pending; want 1 and 0", n, pending)
		}
		if err := queryOn(t.Context(), l); err != nil {
			t.Errorf("the next connection: %v", err)
		}
	})
}

// A bootstrap query may write the node's identity.
func TestPanicInBootstrapQueryStopsTheBroker(t *testing.T) {
	crashtest.Want(t, func() {
		l := memnet.NewListener()
		Listen(l, nil, discard, panics.NewGuard(discard, time.Now), func([]byte) []byte { panic("planted") })
		_ = queryOn(t.Context(), l)
	}, "BUG: panic while", "planted")
}
