package transport

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// copied is a process of its own on a copy of a node's data directory. Whoever dials the node reaches the first one.
func (w *wire) copied(t testing.TB, of *testNode) *testNode {
	n := w.newNode(t, of.id+10, "")
	n.config.Self, n.config.Disk, n.config.Peers = of.config.Self, of.config.Disk, of.config.Peers
	return n
}

// count takes all events that are there and counts them.
func (r *recorder) count() map[string]int {
	count := map[string]int{}
	for len(r.events) > 0 {
		count[(<-r.events).what]++
	}
	return count
}

// A data directory that is copied and started elsewhere, while the first process runs, is told to end, and disturbs nobody.
func TestCopyIsToldToEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(true)
		a, b := w.pair(t)
		for range 2 { // somebody starts it again and again
			second := w.copied(t, b)
			began := time.Now()
			second.join()
			if by := second.await(t, "superseded").node; by != 1 {
				t.Errorf("told by node %d", by)
			}
			if took := time.Since(began); took < 4*time.Second || took > 7*time.Second {
				t.Errorf("told after %s", took)
			}
			second.transport.Send(1, []*pb.Message{testMessage(pb.MsgVoteResp, 2, 1, 9)})
			time.Sleep(time.Minute)
			if n := second.log.count("level=ERROR"); n != 1 || second.log.count("copied") != 1 {
				t.Errorf("in its log:\n%s", second.log.text())
			}
			if n := second.count(); n["up"]+n["superseded"] > 0 {
				t.Errorf("then it was told: %v", n)
			}
			second.listener.Close()
		}
		if n := a.log.count("level=ERROR"); n != 2 || a.log.count("copied") != 2 {
			t.Errorf("in the log of the other node:\n%s", a.log.text())
		}
		if n := a.count(); len(n) > 0 || !a.transport.Connected(2) || !b.transport.Connected(1) {
			t.Errorf("the first process is disturbed: %v", n)
		}
		closeAll(a, b)
	})
}

// A process whose place was taken while it was silent is told to end when it wakes, and so is the one that took it: nobody
// knows which of their directories is right. A third one, which somebody has chosen, is let in, and stays.
func TestProcessThatLostItsPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(true)
		a, b := w.pair(t)
		thaw := w.freeze(2)
		second := w.copied(t, b)
		second.join()
		a.await(t, "down")
		time.Sleep(2 * time.Second)
		second.transport.Notify(1, 7, nil)
		a.await(t, "told")
		thaw()
		b.await(t, "superseded")
		second.await(t, "superseded")
		a.await(t, "down")
		third := w.copied(t, b)
		w.listeners[b.address] = w.listeners[third.address]
		third.join()
		third.await(t, "up")
		a.await(t, "up")
		time.Sleep(time.Minute)
		if n := a.count(); n["down"] > 0 || !a.transport.Connected(2) {
			t.Errorf("the third one is disturbed: %v", n)
		}
		for _, n := range []*testNode{b, second} {
			if n.log.count("level=ERROR") != 1 {
				t.Errorf("in its log:\n%s", n.log.text())
			}
		}
		closeAll(a, b, second, third)
	})
}

// A handshake that a process has begun before it ended, and that is found only when the next one is there, says nothing of
// two that run.
func TestHandshakeOfAProcessThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(true)
		a, b := w.pair(t)
		nc, err := w.dialer(9)(t.Context(), a.address)
		if err != nil {
			t.Fatal(err)
		}
		h := hello{versionMin, versionMax, data, testCluster, 2, diskOf(2), 1, b.transport.process}
		nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil))
		in := newFrameReader(nc, kib)
		in.expect = kindSet(kindAccept, kindBegin, kindRefuse)
		if f, err := in.next(); err != nil || f.kind != kindAccept {
			t.Fatalf("answered with %d, %v", f.kind, err)
		}
		b.listener.Close()
		a.await(t, "down")
		next := w.newNode(t, 2, "")
		next.config.Peers = b.config.Peers
		next.join()
		a.await(t, "up")
		go writeFrame(nc, kindBegin, nil, nil)
		if f, err := in.next(); err != nil || f.kind != kindRefuse || parseRefusal(f.head).code != comeAgain {
			t.Errorf("answered with %d, %v", f.kind, err)
		}
		time.Sleep(10 * time.Second)
		if n := a.count(); n["down"] > 0 || a.log.count("level=ERROR") > 0 {
			t.Errorf("the process that lives is disturbed: %v\n%s", n, a.log.text())
		}
		closeAll(a, next)
	})
}

// What a process has sent before it ended may come for long, through a network that holds it up. It keeps the next process
// out for 3 s, and does not make it end.
func TestLateBytesOfAProcessThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(true)
		a, b := w.pair(t)
		b.listener.Close()
		a.await(t, "down")
		nc, err := w.dialer(9)(t.Context(), a.address)
		if err != nil {
			t.Fatal(err)
		}
		h := hello{versionMin, versionMax, control, testCluster, 2, diskOf(2), 1, b.transport.process}
		nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil))
		in := newFrameReader(nc, kib)
		in.expect = kindSet(kindAccept, kindBegin, kindPong)
		in.next()
		go writeFrame(nc, kindBegin, nil, nil)
		if f, err := in.next(); err != nil || f.kind != kindBegin {
			t.Fatalf("answered with %d, %v", f.kind, err)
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
			t.Errorf("the next process was let in after %s", took)
		}
		time.Sleep(10 * time.Second)
		if n := next.count(); n["superseded"] > 0 || !a.transport.Connected(2) || a.log.count("level=ERROR") > 0 {
			t.Errorf("the process that lives is disturbed: %v\n%s", n, a.log.text())
		}
		closeAll(a, next)
	})
}

// Who has not shown that it is a node of this cluster stops nobody.
func TestStrangerTellsToEnd(t *testing.T) {
	for _, accepts := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWire(true)
			d := w.newNode(t, 1, "")
			l, address := w.listen(t, 2, "")
			d.config.Peers = []Peer{{2, address, diskOf(2)}}
			d.join()
			nc, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			in := newFrameReader(nc, kib)
			in.expect = kindSet(kindHello, kindBegin, kindRefuse)
			in.magic()
			in.next()
			if accepts {
				writeFrame(nc, kindAccept, accept{1, testCluster, 2, [16]byte{0xee}, 77}.append(nil), nil)
				in.next()
			}
			go writeFrame(nc, kindRefuse, superseded(1).append(nil), nil)
			time.Sleep(time.Second)
			nc.Close()
			if n := d.count(); len(n) > 0 || d.transport.stopped() {
				t.Errorf("it has stopped: %v", n)
			}
			l.Close()
			closeAll(d)
		})
	}
}

// The memory of who lost its place is bounded.
func TestFormerProcesses(t *testing.T) {
	var p place
	for i := range uint64(1000) {
		p.take(i + 1)
		p.take(i + 1)
	}
	if p.hasLost(1000) != 0 || p.hasLost(999) != 999 || p.hasLost(1000-formerMax) == 0 || p.hasLost(999-formerMax) != 0 {
		t.Errorf("remembered are %v", p.former)
	}
	if len(p.former) != formerMax || cap(p.former) > 2*formerMax {
		t.Errorf("%d processes are remembered, with room for %d", len(p.former), cap(p.former))
	}
	if p.contest(5, 100, 90) || p.contest(6, 110, 110) || p.contest(5, 100+rivalTicks-1, 120) || p.contest(6, 110+rivalTicks, 110) ||
		!p.contest(5, 100+rivalTicks, 101) || !p.contest(6, 110+rivalTicks, 111) {
		t.Error("a process that comes is told to end too early or too late")
	}
	for i := range uint64(1000) {
		p.contest(100+i, 100, 100)
	}
	if len(p.rivals) != rivalsMax || cap(p.rivals) > 2*rivalsMax {
		t.Errorf("%d processes that came are remembered, with room for %d", len(p.rivals), cap(p.rivals))
	}
	if p.take(7); len(p.rivals) > 0 {
		t.Error("who came while another process was let in is remembered")
	}
}
