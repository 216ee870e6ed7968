package transport

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// Raft messages pass a link with a delay of 2 s, are discarded while it is 3.5 s, and pass again
// afterwards on the same connections.
func TestLateRaftMessagesAreDiscarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay atomic.Int64
		var writes sync.WaitGroup
		var previous sync.Map // of each connection: closed when its last write has arrived
		a, b := shapedPair(t, func(nc net.Conn, b []byte) (int, error) {
			data, due, done := slices.Clone(b), time.After(time.Duration(delay.Load())), make(chan struct{})
			before, queued := previous.Swap(nc, done)
			writes.Go(func() {
				defer close(done)
				if <-due; queued {
					<-before.(chan struct{})
				}
				_, _ = nc.Write(data) // fails only when the test ends
			})
			return len(b), nil
		})
		defer writes.Wait()
		defer closeAll(a, b)
		sendAt := func(d time.Duration, index uint64) {
			delay.Store(int64(d))
			time.Sleep(10 * time.Second)
			a.transport.Send(1, []*pb.Message{appOf(1, 2, index, nil)})
			time.Sleep(5 * time.Second)
		}
		sendAt(2*time.Second, 1)
		sendAt(3500*time.Millisecond, 2)
		sendAt(0, 3)
		for _, want := range []uint64{1, 3} {
			if got := b.await(t, "message").m.GetIndex(); got != want {
				t.Fatalf("got message %d, want %d", got, want)
			}
		}
		if lines, lost := b.log.Count("more than 3 s late"), b.log.Count("connection lost"); lines != 1 || lost != 0 {
			t.Errorf("%d log lines and %d lost connections, want 1 and none", lines, lost)
		}
	})
}
