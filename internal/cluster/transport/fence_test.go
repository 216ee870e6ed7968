package transport

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
)

// copied returns a second process on a copy of a node's data directory. Dials still reach the
// first.
func (w *testNetwork) copied(t testing.TB, of *testNode) *testNode {
	n := w.newNode(t, of.id+10, "")
	n.config.Self, n.config.Disk, n.config.Peers = of.config.Self, of.config.Disk, of.config.Peers
	return n
}

// count drains the recorded events and counts them by kind.
func (r *recorder) count() map[string]int {
	count := map[string]int{}
	for len(r.events) > 0 {
		count[(<-r.events).what]++
	}
	return count
}

// awaitFenced waits until node 1 has fenced this process.
func (r *recorder) awaitFenced(t *testing.T) {
	t.Helper()
	const want = "according to node 1: node 2 has two running processes, so its data directory may have been copied"
	if err := r.await(t, "expelled").err; !errors.Is(err, identityrules.ErrSuperseded) || !strings.Contains(err.Error(), want) {
		t.Errorf("expelled with %v, want ErrSuperseded %s", err, want)
	}
}

// A copy of a data directory started while the original runs is fenced and disturbs no other
// process.
func TestCopiedDataDirectoryIsFenced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		for range 2 { // the copy is restarted
			second := w.copied(t, b)
			began := time.Now()
			second.join()
			second.awaitFenced(t)
			if took := time.Since(began); took < 4*time.Second || took > 7*time.Second {
				t.Errorf("fenced after %s, want 4s to 7s", took)
			}
			second.transport.Send(1, []*pb.Message{testMessage(pb.MsgVoteResp, 2, 1, 9)})
			time.Sleep(time.Minute)
			if n := second.count(); n["up"]+n["expelled"] > 0 {
				t.Errorf("events after fencing: %v", n)
			}
			second.listener.Close()
		}
		if n := a.log.Count("level=ERROR"); n != 2 || a.log.Count("copied") != 2 {
			t.Errorf("peer's log:\n%s", a.log.String())
		}
		if n := a.count(); len(n) > 0 || !a.transport.Connected(2) || !b.transport.Connected(1) {
			t.Errorf("the original process was disturbed: %v", n)
		}
		closeAll(a, b)
	})
}

// A process that was replaced while frozen is fenced when it resumes, and so is its replacement,
// since either directory could be the right one. A third process, chosen by an operator, is
// admitted and stays.
func TestReplacedProcessIsFencedWithItsReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		thaw := w.freeze(2)
		second := w.copied(t, b)
		second.join()
		a.await(t, "down")
		time.Sleep(2 * time.Second)
		second.transport.Notify(1, 7, nil)
		a.await(t, "notified")
		thaw()
		b.awaitFenced(t)
		second.awaitFenced(t)
		a.await(t, "down")
		third := w.copied(t, b)
		w.mu.Lock()
		w.listeners[b.address] = w.listeners[third.address]
		w.mu.Unlock()
		third.join()
		third.await(t, "up")
		a.await(t, "up")
		time.Sleep(time.Minute)
		if n := a.count(); n["down"] > 0 || !a.transport.Connected(2) {
			t.Errorf("the third process was disturbed: %v", n)
		}
		for _, n := range []*testNode{b, second} {
			if n.count()["expelled"] > 0 {
				t.Errorf("a process was fenced twice:\n%s", n.log.String())
			}
		}
		closeAll(a, b, second, third)
	})
}

// A dead process's handshake that completes after its successor connects does not fence the
// successor.
func TestLateHandshakeDoesNotFenceSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		nc, err := w.dialer(9)(t.Context(), a.address)
		if err != nil {
			t.Fatal(err)
		}
		h := hello{versionMin, versionMax, data, testCluster, 2, diskOf(2), 1, b.transport.process, introduction{}}
		nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil))
		in := newFrameReader(nc, kib)
		in.expect = kindSet(kindAccept, kindBegin, kindReject)
		if f, err := in.next(); err != nil || f.kind != kindAccept {
			t.Fatalf("unexpected response kind %d, %v", f.kind, err)
		}
		b.listener.Close()
		a.await(t, "down")
		next := w.newNode(t, 2, "")
		next.config.Peers = b.config.Peers
		next.join()
		a.await(t, "up")
		go writeFrame(nc, kindBegin, nil, nil)
		if f, err := in.next(); err != nil || f.kind != kindReject || parseRejection(f.head).code != rejectRetry {
			t.Errorf("unexpected response kind %d, %v", f.kind, err)
		}
		time.Sleep(10 * time.Second)
		if n := a.count(); n["down"] > 0 || a.log.Count("level=ERROR") > 0 {
			t.Errorf("the live process was disturbed: %v\n%s", n, a.log.String())
		}
		closeAll(a, next)
	})
}

// A dead process's delayed frames keep its successor out for 3 s, but do not fence it.
func TestLateFramesDoNotFenceSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.pair(t)
		b.listener.Close()
		a.await(t, "down")
		nc, err := w.dialer(9)(t.Context(), a.address)
		if err != nil {
			t.Fatal(err)
		}
		h := hello{versionMin, versionMax, control, testCluster, 2, diskOf(2), 1, b.transport.process, introduction{}}
		nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil))
		in := newFrameReader(nc, kib)
		in.expect = kindSet(kindAccept, kindBegin, kindPong)
		in.next()
		go writeFrame(nc, kindBegin, nil, nil)
		if f, err := in.next(); err != nil || f.kind != kindBegin {
			t.Fatalf("unexpected response kind %d, %v", f.kind, err)
		}
		go io.Copy(io.Discard, nc)
		next := w.newNode(t, 2, "")
		next.config.Peers = b.config.Peers
		began := time.Now()
		next.join()
		for writeFrame(nc, kindPing, make([]byte, echoBytes), nil) == nil {
			time.Sleep(100 * time.Millisecond)
		}
		a.await(t, "up")
		if took := time.Since(began); took < 2*time.Second || took > 5*time.Second {
			t.Errorf("the next process was admitted after %s, want 2s to 5s", took)
		}
		time.Sleep(10 * time.Second)
		if n := next.count(); n["expelled"] > 0 || !a.transport.Connected(2) || a.log.Count("level=ERROR") > 0 {
			t.Errorf("the live process was disturbed: %v\n%s", n, a.log.String())
		}
		closeAll(a, next)
	})
}

// An unidentified acceptor cannot fence the dialer.
func TestUnidentifiedAcceptorCannotFence(t *testing.T) {
	for _, accepts := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestNetwork(true)
			d := w.newNode(t, 1, "")
			l, address := w.listen(t, 2, "")
			d.config.Peers = []Peer{{ID: 2, Address: address, Disk: diskOf(2)}}
			d.join()
			nc, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			in := newFrameReader(nc, kib)
			in.expect = kindSet(kindHello, kindBegin, kindReject)
			in.magic()
			in.next()
			if accepts {
				writeFrame(nc, kindAccept, accept{versionMin, testCluster, 2, [16]byte{0xee}, 77, introduction{}}.append(nil), nil)
				in.next()
			}
			go writeFrame(nc, kindReject, (&rejection{code: rejectFenced}).append(nil), nil)
			time.Sleep(time.Second)
			nc.Close()
			if n := d.count(); len(n) > 0 || d.transport.stopped() {
				t.Errorf("the dialer stopped or got events: %v", n)
			}
			l.Close()
			closeAll(d)
		})
	}
}
