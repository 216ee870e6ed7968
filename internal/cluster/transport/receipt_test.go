package transport

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// shapedConn passes its writes to a function.
type shapedConn struct {
	net.Conn
	write func(nc net.Conn, b []byte) (int, error)
}

func (c shapedConn) Write(b []byte) (int, error) { return c.write(c.Conn, b) }

// shapedPair returns two connected nodes. The connections that a dials write through write.
func shapedPair(t *testing.T, write func(nc net.Conn, b []byte) (int, error)) (a, b *testNode) {
	w := newTestNetwork(true)
	a, b = w.newNode(t, 1, ""), w.newNode(t, 2, "")
	a.config.Peers, b.config.Peers = []Peer{{ID: 2, Address: b.address, Disk: diskOf(2)}}, []Peer{{ID: 1, Address: a.address, Disk: diskOf(1)}}
	a.config.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := w.dialer(1)(ctx, address)
		return shapedConn{nc, write}, err
	}
	a.join()
	b.join()
	a.await(t, "up")
	b.await(t, "up")
	return a, b
}

// A data connection whose writes succeed but never arrive is replaced. An idle one is not.
func TestStalledDataConnectionIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stalled atomic.Value
		a, b := shapedPair(t, func(nc net.Conn, b []byte) (int, error) {
			if stalled.Load() == nc || len(b) > kib && stalled.CompareAndSwap(nil, nc) {
				return len(b), nil
			}
			return nc.Write(b)
		})
		defer closeAll(a, b)
		time.Sleep(20 * time.Second)
		began := time.Now()
		a.transport.Send(1, []*pb.Message{appOf(1, 2, 1, make([]byte, 2*kib))})
		a.await(t, "up")
		if took := time.Since(began); took < 4*time.Second || took > 7*time.Second {
			t.Errorf("the connection was replaced after %s, want 4 to 7 s", took)
		}
		if b.transport.Receiving(1) {
			t.Error("Receiving is true although nothing has arrived")
		}
		a.transport.Send(1, []*pb.Message{appOf(1, 2, 2, make([]byte, 2*kib))})
		if got := b.await(t, "message").m.GetIndex(); got != 2 {
			t.Errorf("got message %d, want 2", got)
		}
		time.Sleep(20 * time.Second)
		if n, lines := a.transport.StalledConnections(), a.log.Count("is stalled"); n != 1 || lines != 1 {
			t.Errorf("%d stalled connections and %d log lines, want one of each", n, lines)
		}
	})
}

// A connection that needs twice the write timeout for one message stays open, and its receiver
// knows that data is arriving.
func TestSlowDataConnectionIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := shapedPair(t, func(nc net.Conn, b []byte) (int, error) {
			for part := range slices.Chunk(b, 10*kib) {
				time.Sleep(time.Duration(len(part)) * time.Second / (50 * kib))
				if _, err := nc.Write(part); err != nil {
					return 0, err
				}
			}
			return len(b), nil
		})
		defer closeAll(a, b)
		a.transport.Send(1, []*pb.Message{appOf(1, 2, 1, make([]byte, mib))})
		for second := range 19 {
			if time.Sleep(time.Second); !b.transport.Receiving(1) {
				t.Fatalf("Receiving is false after %d s", second+1)
			}
		}
		if got := b.await(t, "message").m.GetIndex(); got != 1 || a.transport.StalledConnections() != 0 {
			t.Errorf("got message %d after %d stalls, want 1 and none", got, a.transport.StalledConnections())
		}
	})
}
