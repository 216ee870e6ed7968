package transport

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

func TestMessagesOfAllTypesArrive(t *testing.T) {
	a, b := newTestNetwork(false).pair(t)
	for typ := range pb.MessageType(24) {
		if !peerMessageTypes[typ] {
			continue
		}
		m := testMessage(typ, 1, 2, 40)
		switch typ {
		case pb.MsgApp:
			m = appOf(1, 2, 40, []byte("one"), nil, []byte("three"))
		case pb.MsgSnap:
			m = snapOf(1, 2, []byte("state"))
		}
		a.transport.Send(5, []*pb.Message{m})
		got := b.await(t, "message")
		if got.node != 1 || got.group != 5 || !alike(m, got.m) {
			t.Errorf("%s arrived as %v for group %d from node %d", typ, got.m, got.group, got.node)
		}
	}
	if e := a.await(t, "sent"); !e.ok || e.group != 5 || e.to != raftid.Replica(replica(2)) {
		t.Errorf("unexpected SnapshotSent %+v", e)
	}
}

func TestOrderOnEachConnection(t *testing.T) {
	a, b := newTestNetwork(false).pair(t)
	random := rand.New(rand.NewPCG(1, 2))
	const n = 3000
	for i := range uint64(n) {
		var payload [][]byte
		if random.IntN(2) == 0 {
			payload = [][]byte{make([]byte, random.IntN(2000))}
		}
		a.transport.Send(1, []*pb.Message{appOf(1, 2, i, payload...), testMessage(pb.MsgAppResp, 1, 2, i)})
		if !a.transport.Notify(2, byte(i%8), []byte{byte(i >> 3), byte(i >> 11)}) {
			t.Fatal("Notify returned false")
		}
	}
	next := map[string]uint64{}
	for next["notified"] < n || next[pb.MsgApp.String()] < n || next[pb.MsgAppResp.String()] < n {
		e := <-b.events
		what, got := e.what, uint64(0)
		switch e.what {
		case "message":
			what, got = e.m.GetType().String(), e.m.GetIndex()
		case "notified":
			got = uint64(e.kind) | uint64(e.body[0])<<3 | uint64(e.body[1])<<11
		default:
			t.Fatalf("unexpected event %+v", e)
		}
		if got != next[what] {
			t.Fatalf("got %s number %d, want %d", what, got, next[what])
		}
		next[what]++
	}
}

// When a process dies with messages in flight, Down is called without waiting for the idle timeout,
// and no message follows.
func TestDownWhenTheProcessEnds(t *testing.T) {
	for _, pipes := range []bool{false, true} {
		w := newTestNetwork(pipes)
		a, b := w.pair(t)
		stop, stopped := make(chan struct{}), make(chan struct{})
		go func() {
			defer close(stopped)
			for i := uint64(0); ; i++ {
				select {
				case <-stop:
					return
				default:
					b.transport.Send(1, []*pb.Message{appOf(2, 1, i, make([]byte, 5000)), testMessage(pb.MsgHeartbeat, 2, 1, 0)})
				}
			}
		}()
		a.await(t, "message")
		w.kill(2)
		a.await(t, "down")
		wantDownByClose(t, a)
		close(stop)
		<-stopped
		if a.transport.Connected(2) {
			t.Error("Connected = true for a dead node")
		}
		b.listener.Close()
		a.listener.Close()
		for len(a.events) > 0 {
			if e := <-a.events; e.what == "message" || e.what == "down" {
				t.Fatalf("event after Down: %+v", e)
			}
		}
	}
}

// wantDownByClose checks that n detected its peer's death from the closed connections, and did not
// have to wait for a timeout.
func wantDownByClose(t *testing.T, n *testNode) {
	t.Helper()
	timeouts := n.log.Count(errIdleTimeout.Error()) + n.log.Count(errWriteTimeout.Error())
	if timeouts > 0 || n.log.Count("peer connection lost") == 0 {
		t.Errorf("want connections lost without a timeout, got log:\n%s", n.log.String())
	}
}

func TestReconnect(t *testing.T) {
	w := newTestNetwork(false)
	a, b := w.pair(t)
	b.listener.Close()
	a.await(t, "down")
	for range 3 {
		again := w.newNode(t, 2, b.address)
		again.config.Peers = b.config.Peers
		again.join()
		a.await(t, "up")
		again.await(t, "up")
		a.transport.Send(1, []*pb.Message{appOf(1, 2, 1, []byte("again"))})
		if e := again.await(t, "message"); !bytes.Equal(e.m.Entries[0].Data, []byte("again")) {
			t.Errorf("unexpected message after the restart: %v", e.m)
		}
		again.listener.Close()
		a.await(t, "down")
	}
}

// A restarted process replaces one whose death went unnoticed.
func TestRestartReplacesFrozenProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		thaw := w.freeze(2)     // dead, but its connections stay open
		again := w.copied(t, b) // takes over the address
		w.listeners[b.address] = w.listeners[again.address]
		began := time.Now()
		again.join()
		a.await(t, "down")
		a.await(t, "up")
		again.await(t, "up")
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the next process was admitted after %s, want at most 5s", took)
		}
		synctest.Wait()
		again.transport.Send(1, []*pb.Message{testMessage(pb.MsgVote, 2, 1, 5)})
		a.await(t, "message")
		closeAll(a, again)
		thaw()
		closeAll(b)
	})
}

func closeAll(nodes ...*testNode) {
	for _, n := range nodes {
		n.listener.Close()
	}
}

// Losing one connection does not mean that the process is down.
func TestLostConnectionIsNotDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		a.transport.peer(2).out[data].Load().close(errWriteTimeout)
		a.await(t, "up")
		synctest.Wait()
		for len(a.events) > 0 {
			if e := <-a.events; e.what == "down" {
				t.Error("Down was called for a live process")
			}
		}
		if !a.transport.Connected(2) {
			t.Error("the connection was not reestablished")
		}
		closeAll(a, b)
	})
}

// A frozen process is detected by the idle timeout, and reconnects when it resumes.
func TestFrozenPeerIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		time.Sleep(time.Minute)
		if !a.transport.Connected(2) || len(a.events) > 0 {
			t.Fatalf("an idle connection was lost, %d events", len(a.events))
		}
		began := time.Now()
		thaw := w.freeze(2)
		a.await(t, "down")
		if took := time.Since(began); took < 2700*time.Millisecond || took > 3500*time.Millisecond {
			t.Errorf("Down after %s, want about 3s", took)
		}
		thaw()
		a.await(t, "up")
		closeAll(a, b)
	})
}

func TestUnreachableIsRateLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a := w.newNode(t, 1, "")
		a.config.Peers = []Peer{{ID: 2, Address: "node2", Disk: diskOf(2)}}
		a.join()
		for range 1000 {
			a.transport.Send(1, []*pb.Message{testMessage(pb.MsgVote, 1, 2, 0), snapOf(1, 2, nil), snapOf(1, 9, nil)})
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		count := map[string]int{}
		for len(a.events) > 0 {
			e := <-a.events
			count[e.what]++
			if e.what == "sent" && e.ok {
				t.Error("a snapshot to an unreachable node was reported as sent")
			}
		}
		if count["unreachable"] < 9 || count["unreachable"] > 11 || count["sent"] != 2000 {
			t.Errorf("events = %v, want about 10 unreachable and 2000 sent", count)
		}
		if a.transport.Notify(2, 1, nil) || a.transport.Connected(2) || a.transport.Connected(9) {
			t.Error("an unreachable node counts as connected")
		}
		closeAll(a)
	})
}

// blocked is a Handler that blocks on messages of Raft group 1 until a channel is closed, which
// real handlers must not do.
type blocked struct {
	*recorder
	until chan struct{}
}

func (b *blocked) Message(from NodeID, group raftid.Group, m *pb.Message) {
	if group == 1 {
		<-b.until
	}
	b.recorder.Message(from, group, m)
}

// If a peer that sends no receipts stops reading, the queue stays within its limit and the write
// timeout closes the connection.
func TestStalledPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newNode(t, 1, ""), w.newNode(t, 2, "")
		a.config.Peers = []Peer{{ID: 2, Address: b.address, Disk: diskOf(2)}}
		b.config.Peers = []Peer{{ID: 1, Address: a.address, Disk: diskOf(1)}}
		until := make(chan struct{})
		b.config.Handler = &blocked{b.recorder, until}
		b.config.Peers[0].Address = "nowhere" // receipts need a connection that b dials
		a.join()
		b.join()
		a.await(t, "up")
		payload := make([]byte, mib)
		for i := range uint64(100) {
			a.transport.Send(1, []*pb.Message{appOf(1, 2, i, payload)})
		}
		synctest.Wait()
		q := a.transport.peer(2).out[data].Load().queue
		q.mu.Lock()
		if q.bytes > 64*mib || q.bytes < 60*mib {
			t.Errorf("queued bytes = %d, want just under 64 MiB", q.bytes)
		}
		q.mu.Unlock()
		began := time.Now()
		a.await(t, "unreachable")
		for a.transport.Connected(2) {
			time.Sleep(100 * time.Millisecond)
		}
		if took := time.Since(began); took < 9*time.Second || took > 11*time.Second {
			t.Errorf("the connection was closed after %s", took)
		}
		if a.count()["down"] > 0 {
			t.Error("Down was called for a slow process")
		}
		close(until)
		a.await(t, "up") // once the peer has released the old connection
		a.transport.Send(2, []*pb.Message{appOf(1, 2, 7, payload)})
		for b.await(t, "message").group != 2 {
		}
		closeAll(a, b)
	})
}
