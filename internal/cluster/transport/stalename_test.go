package transport

import (
	"context"
	"net"
	"os"
	"testing"
	"testing/synctest"
)

var sourceAddress = &net.TCPAddr{IP: net.IPv4(192, 0, 2, 7), Port: 9192}

// sourceConn is an accepted connection that comes from sourceAddress.
type sourceConn struct{ net.Conn }

func (sourceConn) RemoteAddr() net.Addr { return sourceAddress }

// Node 2 connects from sourceAddress, and node 1 fails to dial its name. Behind a NAT, anything can
// listen at that address.
func TestSourceAddressIsUsedOnlyForThePeerWithAStaleName(t *testing.T) {
	for name, c := range map[string]struct {
		other    NodeID // listens at sourceAddress, unless 0
		otherTLS string
		resolved net.Addr
		want     bool
	}{
		"stale name":     {want: true},
		"correct name":   {resolved: sourceAddress},
		"another node":   {other: 3, otherTLS: "a"},
		"another secret": {other: 2, otherTLS: "b"},
		"plaintext":      {other: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestNetwork(true)
				a, b := w.newTLSNode(t, 1, "", tlsOf("a")), w.newTLSNode(t, 2, "", tlsOf("a"))
				atSource := b.address
				if c.other != 0 {
					other := w.newTLSNode(t, c.other, "", tlsOf(c.otherTLS))
					other.config.Peers, atSource = []Peer{founder(1, "nowhere")}, other.address
					other.join()
					defer closeAll(other)
				}
				a.config.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					if address == sourceAddress.String() {
						return w.dialer(1)(ctx, atSource)
					}
					return nil, &net.OpError{Op: "dial", Addr: c.resolved, Err: os.ErrDeadlineExceeded}
				}
				b.config.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					here, there := net.Pipe()
					select {
					case w.listeners[address].conns <- sourceConn{there}:
						return here, nil
					case <-ctx.Done():
						return nil, ctx.Err()
					}
				}
				b.address = "b:9192"
				introduce(a, b)
				defer closeAll(a, b)
				settle()
				if connected, stale := a.transport.Connected(2), a.transport.NameMayBeStale(2); connected != c.want || stale != c.want {
					t.Errorf("connected = %t and stale = %t, want both %t:\n%s", connected, stale, c.want, a.log.String())
				}
			})
		})
	}
}
