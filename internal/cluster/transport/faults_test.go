package transport

import (
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Connections break at random. Messages may be lost but are never duplicated or reordered, and each
// snapshot's result is reported once.
func TestBrokenConnections(t *testing.T) {
	for seed := range uint64(5) {
		synctest.Test(t, func(t *testing.T) { breakConnections(t, rand.New(rand.NewPCG(seed, 1))) })
	}
}

func breakConnections(t *testing.T, random *rand.Rand) {
	w := newTestNetwork(true)
	a, b := w.pair(t)
	const rounds = 200
	snapshots := 0
	for i := range uint64(rounds) {
		a.transport.Send(1, []*pb.Message{appOf(1, 2, i, make([]byte, random.IntN(300*kib))), testMessage(pb.MsgAppResp, 1, 2, i)})
		a.transport.Notify(2, byte(i), nil)
		if random.IntN(4) == 0 {
			snapshots++
			a.transport.Send(raftid.Group(100+i), []*pb.Message{snapOf(1, 2, make([]byte, random.IntN(mib)))})
		}
		switch random.IntN(6) {
		case 0:
			w.breakOne(random)
		case 1:
			time.Sleep(time.Duration(random.IntN(200)) * time.Millisecond)
		case 2:
			synctest.Wait()
		}
	}
	time.Sleep(3 * time.Second)
	if !a.transport.Connected(2) || !b.transport.Connected(1) {
		t.Error("the nodes did not reconnect")
	}
	closeAll(a, b)

	last, came := map[string]uint64{}, 0
	for len(b.events) > 0 {
		e := <-b.events
		what, number := e.what, uint64(e.kind)
		if e.what == "message" && e.m.GetType() == pb.MsgSnap {
			came++
			continue
		}
		if e.what == "message" {
			what, number = e.m.GetType().String(), e.m.GetIndex()
		} else if e.what != "notified" {
			continue
		}
		if number+1 <= last[what] {
			t.Fatalf("%s number %d arrived after %d", what, number, last[what]-1)
		}
		last[what] = number + 1
	}
	ends, arrived := map[raftid.Group]int{}, 0
	for len(a.events) > 0 {
		if e := <-a.events; e.what == "sent" {
			if ends[e.group]++; e.ok {
				arrived++
			}
		}
	}
	for group, n := range ends {
		if n != 1 {
			t.Errorf("snapshot %d was reported %d times, want 1", group, n)
		}
	}
	if len(ends) != snapshots || came > arrived || came == 0 {
		t.Errorf("of %d snapshots, %d arrived, %d were reported as sent, %d were reported at all", snapshots, came, arrived, len(ends))
	}
}

// breakOne closes a random recent connection.
func (w *testNetwork) breakOne(random *rand.Rand) {
	w.mu.Lock()
	defer w.mu.Unlock()
	node := NodeID(1 + random.IntN(2))
	if all := w.conns[node]; len(all) > 0 {
		all[max(0, len(all)-1-random.IntN(4))].Close()
	}
}

// The dialer validates the acceptor too, and sends it the reason for a rejection.
func TestDialerRejectsWrongAcceptor(t *testing.T) {
	right := accept{versionMin, testCluster, 2, diskOf(2), 77, introduction{}}
	for text, change := range map[string]func(*accept){
		"chose peer protocol version 7": func(a *accept) { a.version = 7 },
		"node 2 belongs to":             func(a *accept) { a.cluster[0] = 9 },
		"but node 3 responded":          func(a *accept) { a.node = 3 },
		"node 2 has disk id":            func(a *accept) { a.disk[0] = 9 },
	} {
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
			in.expect = kindSet(kindHello, kindReject)
			in.magic()
			if f, err := in.next(); err != nil || f.kind != kindHello {
				t.Fatalf("first frame kind = %d, %v; want hello", f.kind, err)
			}
			a := right
			change(&a)
			writeFrame(nc, kindAccept, a.append(nil), nil)
			f, err := in.next()
			if err != nil || f.kind != kindReject {
				t.Errorf("%q: response kind = %d, %v; want reject", text, f.kind, err)
			}
			nc.Close()
			synctest.Wait()
			if d.log.Count(text) != 1 || len(d.events) > 0 {
				t.Errorf("the log:\n%s", d.log.String())
			}
			l.Close()
			closeAll(d)
		})
	}
}

// Queued heartbeats of all Raft groups are coalesced into one frame.
func TestHeartbeatsShareAFrame(t *testing.T) {
	here, there := net.Pipe()
	defer there.Close()
	c := newConnection(newPeer(&Transport{ticks: new(testTicks), ctx: t.Context()}, Peer{ID: 2}), here, newFrameReader(here, kib), control, true, remote{process: 1}, moment{})
	for g := range raftid.Group(1000) {
		m := testMessage(pb.MsgHeartbeat, 1, 2, 0)
		c.queue.push(item{group: g, message: m, size: itemBytes})
	}
	go func() {
		c.flush()
		here.Close()
	}()
	in := newFrameReader(there, kib)
	in.expect = controlIn
	f, err := in.next()
	const heartbeatBytes = 8 + 1 + 8 + 8 + 8 + 8 + 1 // excluding its context
	if err != nil || f.kind != kindHeartbeats || len(f.head) != 1000*heartbeatBytes {
		t.Errorf("the first frame is of kind %d with %d bytes, %v", f.kind, len(f.head), err)
	}
	if f, err := in.next(); err == nil {
		t.Errorf("unexpected second frame of kind %d", f.kind)
	}
}

// The sender drops and reports messages that exceed the receiver's limits.
func TestOversizedMessagesAreDropped(t *testing.T) {
	a, b := newTestNetwork(true).pair(t)
	block := make([]byte, 41*mib)
	a.transport.Send(1, []*pb.Message{appOf(1, 2, 1, block, block)})
	a.await(t, "unreachable")
	a.transport.Send(1, []*pb.Message{snapOf(1, 2, make([]byte, snapshotMax+1))})
	if e := a.await(t, "sent"); e.ok {
		t.Error("an oversized snapshot was sent")
	}
	if a.transport.Notify(2, 1, make([]byte, notifyMax+1)) {
		t.Error("Notify accepted an oversized body")
	}
	if a.transport.NotifyBulk(2, 1, block[:BulkBytesMax+1]) || !a.transport.NotifyBulk(2, 1, block[:BulkBytesMax]) {
		t.Error("NotifyBulk does not accept exactly the bodies up to its limit")
	}
	a.transport.Send(1, []*pb.Message{appOf(1, 2, 3, block[:40*mib], block[:40*mib])})
	if e := b.await(t, "message"); e.m.GetIndex() != 3 || len(e.m.Entries[1].Data) != 40*mib {
		t.Error("the largest message arrived modified")
	}
}
