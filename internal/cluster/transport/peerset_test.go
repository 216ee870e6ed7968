package transport

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/identityrules"
)

// member is a node of a finalized cluster.
type member struct {
	*testNode
	expelled chan error
}

// newMember returns a listening node with the given address, which knows peers.
func (w *testNetwork) newMember(t *testing.T, id NodeID, address string, peers ...Peer) member {
	t.Helper()
	m := member{w.newNode(t, id, ""), make(chan error, 1)}
	w.mu.Lock()
	defer w.mu.Unlock()
	l := w.listeners[m.address]
	delete(w.listeners, m.address)
	w.listeners[address], m.address = l, address
	m.config.Address, m.config.Peers, m.config.RequireProtocol = address, peers, versionMin
	m.config.Expelled = func(err error) { m.expelled <- err }
	return m
}

func founder(id NodeID, address string) Peer { return Peer{ID: id, Address: address, Disk: diskOf(id)} }

// settle lets all dialers go through their longest backoff several times.
func settle() {
	time.Sleep(10 * backoffMax)
	synctest.Wait()
}

func wantConnected(t *testing.T, want bool, a, b member) {
	t.Helper()
	settle()
	if got := a.transport.Connected(b.id) && b.transport.Connected(a.id); got != want {
		t.Fatalf("nodes %d and %d connected = %v, want %v:\n%s\n%s", a.id, b.id, got, want, a.log.String(), b.log.String())
	}
}

func (m member) wantExpelled(t *testing.T, want error) {
	t.Helper()
	settle()
	var got error
	select {
	case got = <-m.expelled:
	default:
	}
	if !errors.Is(got, want) {
		t.Fatalf("node %d was expelled with %v, want %v:\n%s", m.id, got, want, m.log.String())
	}
}

// dialAs sends a hello, and a begin if it is accepted. It returns the rejection, if any.
func (w *testNetwork) dialAs(t *testing.T, address string, h hello) (net.Conn, *rejection) {
	t.Helper()
	nc, err := w.dialer(h.from)(t.Context(), address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil))
	in := newFrameReader(nc, kib)
	in.expect = kindSet(kindAccept, kindBegin, kindReject)
	f, err := in.next()
	if f.kind == kindAccept {
		writeFrame(nc, kindBegin, nil, nil)
		f, err = in.next()
	}
	if err != nil {
		t.Fatal(err)
	}
	if f.kind == kindReject {
		return nc, parseRejection(f.head)
	}
	return nc, nil
}

// Nodes connect whether or not they are finalized, and the one that is not learns of the other.
func TestPeerLearnsOfFinalization(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newMember(t, 1, "a"), w.newMember(t, 2, "b", founder(1, "a"))
		a.config.RequireProtocol, b.config.RequireProtocol = 0, 0
		a.join()
		a.transport.RequireProtocol(versionMin)
		a.transport.RequireProtocol(1) // has no effect

		// Node 1 gets its peer only now, because an earlier dial would announce the old version.
		a.transport.SetPeers([]Peer{founder(2, "b")})
		b.join()
		wantConnected(t, true, a, b)
		if a.transport.PeerRequiresMore(2) || !b.transport.PeerRequiresMore(1) {
			t.Error("want only node 2 to see a peer that was finalized before it")
		}
		b.transport.RequireProtocol(versionMin)
		if b.transport.PeerRequiresMore(1) {
			t.Error("node 2 is finalized, but still sees node 1 as ahead of it")
		}
		closeAll(a.testNode, b.testNode)
	})
}

// A peer admits a newer disk before its list has it, and no list brings the older one back.
func TestNewerDiskReplacesOlder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, old := w.newMember(t, 1, "a", founder(2, "old")), w.newMember(t, 2, "old", founder(1, "a"))
		old.config.Sequence = 100
		a.join()
		old.join()
		wantConnected(t, true, a, old)
		fresh := w.newMember(t, 2, "fresh", founder(1, "a"))
		fresh.config.Disk, fresh.config.Admitted = [16]byte{0xf0}, 9
		fresh.join()
		old.wantExpelled(t, identityrules.ErrRetired)
		a.transport.SetPeers([]Peer{founder(2, "old")})
		wantConnected(t, true, a, fresh)
		closeAll(old.testNode, fresh.testNode)

		// A verdict counts only when the rejected process has dialed.
		for peerAddress, want := range map[string]error{"a": identityrules.ErrRetired, "nowhere": nil} {
			back := w.newMember(t, 2, "fresh", founder(1, peerAddress))
			back.join()
			back.wantExpelled(t, want)
			if back.transport.Connected(1) || want == nil && back.log.Count("has replaced") == 0 {
				t.Errorf("the retired disk is connected, or has not logged why it is not:\n%s", back.log.String())
			}
			closeAll(back.testNode)
		}
		a.wantExpelled(t, nil)
		closeAll(a.testNode)
	})
}

func TestRemovedPeerIsExpelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newMember(t, 1, "a"), w.newMember(t, 2, "b", founder(1, "a"))
		a.join()
		a.transport.SetPeers([]Peer{founder(2, "b")})
		b.join()
		wantConnected(t, true, a, b)
		a.transport.SetPeers([]Peer{{ID: 2, Address: "b", Disk: diskOf(2), Removed: true}})
		a.transport.SetPeers([]Peer{founder(2, "b")}) // stale
		b.wantExpelled(t, identityrules.ErrRemoved)
		a.await(t, "down")
		closeAll(a.testNode, b.testNode)
	})
}

// Unknown nodes are admitted up to a limit, and are forgotten when they leave.
// A listed node is not.
func TestUnknownNodesAreGuests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newMember(t, 1, "a", founder(3, "c")), w.newMember(t, 2, "b", founder(1, "a"))
		a.join()
		b.join()
		wantConnected(t, true, a, b)
		dial := func(node NodeID) *rejection {
			_, rej := w.dialAs(t, "a", hello{versionMin, versionMax, control, testCluster, node, diskOf(node), 1, 7, introduction{}})
			return rej
		}
		for _, node := range []NodeID{0, 1, 1 << 31} {
			if rej := dial(node); rej == nil || !strings.Contains(rej.text, "is not known") {
				t.Errorf("node %d: rejection = %v", node, rej)
			}
		}
		for i := range NodeID(guestsMax) {
			if rej := dial(10 + i); (rej != nil) != (i == guestsMax-1) { // b is a guest too
				t.Fatalf("guest %d: rejection = %v", i, rej)
			}
		}
		time.Sleep(guestTicks * tickInterval)
		wantConnected(t, true, a, b)
		if got := len(a.transport.peers.Load().list); got != 2 {
			t.Errorf("%d peers remain, want nodes 2 and 3", got)
		}
		closeAll(a.testNode, b.testNode)
	})
}

// All nodes get new addresses, some of which others had before, and only the last one gets seeds.
func TestSeedsFindMovedPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		before := []Peer{founder(1, "a"), founder(2, "b"), founder(3, "c")}
		a, b, c := w.newMember(t, 1, "b", before...), w.newMember(t, 2, "x", before...), w.newMember(t, 3, "y", before...)
		c.config.Seeds = []string{"nowhere", "b", "x", "y"}
		a.join()
		b.join()
		c.join()
		wantConnected(t, true, a, c)
		wantConnected(t, true, b, c)
		wantConnected(t, false, a, b)
		a.transport.SetPeers([]Peer{founder(2, "x"), founder(3, "c")})
		wantConnected(t, true, a, b)
		for node, want := range map[NodeID]string{2: "x", 3: "y"} {
			if p, _ := a.transport.Peer(node); p.Address != want {
				t.Errorf("address of node %d = %q, want %q", node, p.Address, want)
			}
		}
		closeAll(a.testNode, b.testNode, c.testNode)
	})
}

func TestOlderSequenceIsExpelled(t *testing.T) {
	for opened, want := range map[Sequence]error{19: identityrules.ErrRestored, 20: nil, 21: nil} {
		t.Run(fmt.Sprint(opened), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestNetwork(true)
				a, b := w.newMember(t, 1, "a", founder(2, "b")), w.newMember(t, 2, "b", founder(1, "a"))
				b.config.Sequence = 10
				a.join()
				b.join()
				wantConnected(t, true, a, b)
				b.transport.SetDurable(20)
				settle()
				// The process that has reported a sequence may reconnect.
				a.transport.peer(2).out[control].Load().close(errWriteTimeout)
				wantConnected(t, true, a, b)
				closeAll(b.testNode)
				settle()

				b = w.newMember(t, 2, "b", founder(1, "a"))
				b.config.Sequence = opened
				b.join()
				b.transport.SetDurable(30) // what it writes after its start does not count
				b.wantExpelled(t, want)
				if got := b.transport.Answer(1); got == identityrules.Absent || (got == identityrules.Accepted) != (want == nil) {
					t.Errorf("answer = %d with the verdict %v", got, want)
				}
				wantConnected(t, want == nil, a, b)
				closeAll(a.testNode, b.testNode)
			})
		})
	}
}

func TestIntroductionRejectsBadAddresses(t *testing.T) {
	for address, valid := range map[string]bool{
		"": true, "[::1]:9192": true, strings.Repeat("a", AddressMax): true,
		strings.Repeat("a", AddressMax+1): false, "a\n:1": false, "a b:1": false, "\xff:1": false,
	} {
		h := hello{versionMax: versionMin, introduction: introduction{address: address}}
		if got, err := parseHello(h.append(nil)); (err == nil) != valid || valid && got != h {
			t.Errorf("address %.20q: parsed %+v, %v", address, got, err)
		}
	}
}

func TestFinalizedNodeRejectsOlderRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a := w.newMember(t, 1, "a", founder(2, "b"))
		a.join()
		defer closeAll(a.testNode)
		old := hello{2, versionMin, control, testCluster, 2, diskOf(2), 1, 7, introduction{requires: versionMin}}
		_, rej := w.dialAs(t, "a", old)
		if synctest.Wait(); rej != nil || a.transport.PeerRequires(2) != versionMin {
			t.Fatalf("before finalizing: rejection = %v, want a connection", rej)
		}
		a.transport.RequireProtocol(versionMax)
		if synctest.Wait(); a.transport.PeerRequires(2) != 0 {
			t.Error("the older node is still connected")
		}
		if _, rej := w.dialAs(t, "a", old); rej == nil || !strings.Contains(rej.text, "upgrade oncemq on node 2") {
			t.Errorf("after finalizing: rejection = %v, want the advice to upgrade", rej)
		}
	})
}
