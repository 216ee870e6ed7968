package transport

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type testTicks = atomic.Int64

var discard = slog.New(slog.DiscardHandler)

// A mismatched peer is sent the reason, and both sides log it once despite retries.
func TestWrongPeersAreRejected(t *testing.T) {
	cases := []struct {
		name   string
		change func(dialer, acceptor *testNode)
		text   string
	}{
		{"another cluster", func(d, _ *testNode) { d.config.Cluster[0] = 9 }, "belongs to cluster CQIDAAAAAAAAAAAAAAAAAA"},
		{"another node at the address", func(d, _ *testNode) { d.config.Peers[0].ID = 3 }, "dialed node 3, but this is node 2"},
		{"wiped disk of the dialer", func(d, _ *testNode) { d.config.Disk = [16]byte{0xee} }, "node 1 has disk id ee"},
		{"wiped disk of the acceptor", func(_, a *testNode) { a.config.Disk = [16]byte{0xee} }, "node 2 has disk id ee"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestNetwork(true)
				d, a := w.newNode(t, 1, ""), w.newNode(t, 2, "")
				d.config.Peers = []Peer{{ID: 2, Address: a.address, Disk: diskOf(2)}}
				a.config.Peers = []Peer{{ID: 1, Address: "nowhere", Disk: diskOf(1)}}
				c.change(d, a)
				a.join()
				d.join()
				time.Sleep(30 * time.Second)
				if n := d.log.Count(c.text); n != 1 {
					t.Errorf("the dialer logged the reason %d times, want 1:\n%s", n, d.log.String())
				}
				if n := a.log.Count(c.text); n != 1 {
					t.Errorf("the acceptor logged the reason %d times, want 1:\n%s", n, a.log.String())
				}
				if len(d.events)+len(a.events) > 0 {
					t.Error("a handler received an event")
				}
				closeAll(d, a)
			})
		})
	}
}

func TestVersionNegotiation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a := w.newNode(t, 2, "")
		a.config.Peers = []Peer{{ID: 1, Address: "nowhere", Disk: diskOf(1)}}
		a.join()
		right := hello{versionMin, versionMax, control, testCluster, 1, diskOf(1), 2, 77, introduction{}}
		for _, c := range []struct {
			change func(*hello)
			text   string
		}{
			{func(h *hello) { h.versionMin, h.versionMax = 7, 8 }, "node 1 supports peer protocol versions 7 to 8, node 2 supports 5 to 6"},
			{func(h *hello) { h.versionMin, h.versionMax = 1, 1 }, "node 1 runs " + OldReleaseAdvice},
			{func(h *hello) { h.from, h.versionMin, h.versionMax = 3, 2, 4 }, "node 3 runs " + OldReleaseAdvice},
			{func(h *hello) { h.versionMin, h.versionMax = 2, 5 }, ""},
			{func(h *hello) { h.channel = 2 }, "requested channel 2"},
			{func(h *hello) { h.versionMin, h.versionMax = 0, 9 }, ""},
		} {
			h := right
			c.change(&h)
			nc, err := w.dialer(1)(t.Context(), a.address)
			if err != nil {
				t.Fatal(err)
			}
			nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil))
			in := newFrameReader(nc, kib)
			in.expect = kindSet(kindAccept, kindReject)
			f, err := in.next()
			switch {
			case err != nil:
				t.Error(err)
			case c.text == "":
				if got, err := parseAccept(f.head); f.kind != kindAccept || err != nil || got.version != min(h.versionMax, versionMax) || got.disk != diskOf(2) {
					t.Errorf("response to a newer build = %d, %+v, %v; want accept with the highest common version", f.kind, got, err)
				}
			case f.kind != kindReject || !strings.Contains(parseRejection(f.head).text, c.text):
				t.Errorf("versions %d to %d: unexpected response %q", h.versionMin, h.versionMax, f.head)
			}
			nc.Close()
			synctest.Wait()
			if c.text != "" && a.log.Count(c.text) != 1 {
				t.Errorf("the log:\n%s", a.log.String())
			}
		}
		closeAll(a)
	})
}

// A non-peer connection is closed within 5 s and logged once a minute.
func TestNonPeerConnectionsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a := w.newNode(t, 2, "")
		a.join()
		badSum := appendFrame([]byte(magic), kindHello, hello{}.append(nil), nil)
		badSum[len(badSum)-1] ^= 1
		huge := appendFrame([]byte(magic), kindHello, hello{}.append(nil), nil)
		huge[len(magic)] = 0x7f
		for _, garbage := range [][]byte{
			[]byte("GET / HTTP/1.1\r\n\r\n"), []byte("OnceMQ"), {}, make([]byte, 100), badSum, huge,
			appendFrame([]byte(magic), kindPing, nil, nil), []byte(magic),
		} {
			for range 3 {
				nc, err := w.dialer(1)(t.Context(), a.address)
				if err != nil {
					t.Fatal(err)
				}
				began := time.Now()
				go nc.Write(garbage)
				if n, err := io.Copy(io.Discard, nc); n > 0 {
					t.Errorf("%q got a response of %d bytes, %v", garbage, n, err)
				}
				if took := time.Since(began); took > handshakeTimeout {
					t.Errorf("%q took %s", garbage, took)
				}
				nc.Close()
			}
		}
		for text, want := range map[string]int{"not a OnceMQ peer": 1, "checksum": 1, "too large": 1, "unexpected frame kind 7": 1} {
			if n := a.log.Count(text); n != want {
				t.Errorf("%q logged %d times, want 1:\n%s", text, n, a.log.String())
			}
		}
		if len(a.events) > 0 {
			t.Error("a handler received an event")
		}
		closeAll(a)
	})
}

// Silent connections, however many, do not lock out peers or bootstrap queries.
func TestSilentConnectionsDoNotBlockPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newNode(t, 1, ""), w.newNode(t, 2, "")
		a.config.Peers = []Peer{{ID: 2, Address: b.address, Disk: diskOf(2)}}
		b.config.Peers = []Peer{{ID: 1, Address: a.address, Disk: diskOf(1)}}
		var all []net.Conn
		come := func(n int) {
			for range n {
				nc, err := w.dialer(9)(t.Context(), b.address)
				if err != nil {
					t.Fatal(err)
				}
				all = append(all, nc)
			}
		}
		come(handshakesMax + 5)
		if _, err := all[4].Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("read on the oldest connection: %v, want EOF", err)
		}
		b.join()
		a.join()
		began := time.Now()
		a.await(t, "up")
		b.await(t, "up")
		if got, err := BootstrapQuery(t.Context(), w.dialer(9), b.address, []byte("room?")); err != nil || string(got) != "response to room?" {
			t.Errorf("BootstrapQuery = %q, %v", got, err)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the peer connected after %s, want at most 1s", took)
		}
		come(2 * handshakesMax)
		time.Sleep(2 * handshakeTimeout)
		if n := a.count(); n["down"] > 0 || !a.transport.Connected(2) || b.log.Count("the oldest connection") != 1 || b.log.Count("closed network") > 0 {
			t.Errorf("events = %v, log:\n%s", n, b.log.String())
		}
		if n := b.log.Count("timed out after 5s"); n != 1 {
			t.Errorf("handshake timeout logged %d times, want 1:\n%s", n, b.log.String())
		}
		closeAll(a, b)
	})
}

// Concurrent bootstrap queries, which may wait for the disk, are limited.
func TestBootstrapQueryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		l, address := w.listen(t, 2, "")
		until := make(chan struct{})
		here := Listen(l, nil, discard, nil, func(q []byte) []byte { <-until; return q })
		responses := make(chan error, 3*queriesMax)
		for range cap(responses) {
			go func() {
				_, err := BootstrapQuery(t.Context(), w.dialer(1), address, []byte("who?"))
				responses <- err
			}()
		}
		synctest.Wait()
		if n := len(responses); n != 2*queriesMax {
			t.Errorf("%d queries finished early, want 2*queriesMax", n)
		}
		close(until)
		succeeded := 0
		for range cap(responses) {
			if <-responses == nil {
				succeeded++
			}
		}
		if succeeded != queriesMax {
			t.Errorf("%d queries succeeded, want queriesMax", succeeded)
		}
		here.Close()
	})
}

// Bootstrap queries are served before and after Join. Peers are admitted after it, and nothing is
// logged while they wait.
func TestBootstrapQueriesBeforeAndAfterJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newNode(t, 1, ""), w.newNode(t, 2, "")
		a.config.Peers = []Peer{{ID: 2, Address: b.address, Disk: diskOf(2)}}
		b.config.Peers = []Peer{{ID: 1, Address: a.address, Disk: diskOf(1)}}
		ask := func(query string) {
			t.Helper()
			if got, err := BootstrapQuery(t.Context(), w.dialer(1), b.address, []byte(query)); err != nil || string(got) != "response to "+query {
				t.Errorf("BootstrapQuery(%q) = %q, %v", query, got, err)
			}
		}
		ask("who are you?")
		a.join()
		time.Sleep(10 * time.Second)
		if a.log.String() != "" || b.log.String() != "" {
			t.Errorf("in the logs:\n%s\n%s", a.log.String(), b.log.String())
		}
		b.join()
		began := time.Now()
		a.await(t, "up")
		if took := time.Since(began); took > 200*time.Millisecond {
			t.Errorf("the first peer connected after %s, want at most 200ms", took)
		}
		ask("and now?")
		ask(strings.Repeat("?", queryMax-len("response to ")))
		if _, err := BootstrapQuery(t.Context(), w.dialer(1), b.address, make([]byte, queryMax+1)); !errors.Is(err, ErrTooLarge) {
			t.Errorf("oversized query: err = %v, want ErrTooLarge", err)
		}
		if _, err := BootstrapQuery(t.Context(), w.dialer(1), b.address, make([]byte, queryMax)); err == nil {
			t.Error("received an oversized response")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w.mu.Lock()
		w.listeners["mute"] = &pipeListener{conns: make(chan net.Conn, 1), done: make(chan struct{})}
		w.mu.Unlock()
		if _, err := BootstrapQuery(ctx, w.dialer(1), "mute", nil); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("unresponsive node: err = %v, want DeadlineExceeded", err)
		}
		closeAll(a, b)
	})
}

func TestCloseAtAnyTime(t *testing.T) {
	a, b := newTestNetwork(false).pair(t)
	for range 2 {
		a.transport.Close()
		a.transport.Send(1, nil)
		a.listener.Close()
	}
	if _, err := a.transport.Call(t.Context(), 2, 1, nil); !errors.Is(err, ErrNotConnected) {
		t.Errorf("call after Close: err = %v, want ErrNotConnected", err)
	}
	b.await(t, "down")
	c := newTestNetwork(false).newNode(t, 3, "127.0.0.1:0")
	c.listener.Close()
	c.join()
	if c.transport.Notify(1, 1, nil) {
		t.Error("Notify succeeded after Join on a closed listener")
	}
}
