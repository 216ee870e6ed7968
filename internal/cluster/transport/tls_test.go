package transport

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/security/clustersecret"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// useTLS is the environment variable that makes test nodes, also in a child process, require TLS.
const useTLS = "ONCEMQ_PEER_TEST_TLS"

func defaultTLS() *TLS {
	if os.Getenv(useTLS) == "" {
		return nil
	}
	return NewTLS(keysOf("a"), false)
}

// keysOf returns the keys of a file that has a secret for each hex digit.
func keysOf(digits string) *clustersecret.Keys {
	var file strings.Builder
	for _, digit := range digits {
		file.WriteString(strings.Repeat(string(digit), 64) + "\n")
	}
	keys, err := clustersecret.Read(strings.NewReader(file.String()), rand.Reader)
	if err != nil {
		panic(err)
	}
	return keys
}

func handshakeTLS(t *testing.T, secure *TLS, local, far net.Conn) (dialed, accepted net.Conn) {
	var acceptErr error
	var accepting sync.WaitGroup
	accepting.Go(func() { accepted, acceptErr = secure.accept(far, bufio.NewReader(far)) })
	dialed, err := secure.connect(local)
	if accepting.Wait(); err != nil || acceptErr != nil {
		t.Fatal(err, acceptErr)
	}
	return dialed, accepted
}

// TLS changes how connections write, close and fail, so these tests run again with it.
func TestOverTLS(t *testing.T) {
	t.Setenv(useTLS, "1")
	t.Run("all messages", TestMessagesOfAllTypesArrive)
	t.Run("order", TestOrderOnEachConnection)
	t.Run("direct writes", TestDirectWritesNeverWaitAndKeepTheOrder)
	t.Run("killed process", TestKilledProcess)
	t.Run("frozen peer", TestFrozenPeerIsDown)
	t.Run("stalled peer", TestStalledPeer)
	t.Run("slow connection", TestSlowDataConnectionIsKept)
}

// The writer sends the rest of a direct write even if no other message follows.
func TestWriterFinishesDirectTLSWrite(t *testing.T) {
	t.Setenv(useTLS, "1")
	w := newTestNetwork(false)
	a, b := w.newNode(t, 1, "127.0.0.1:0"), w.newNode(t, 2, "127.0.0.1:0")
	until := make(chan struct{})
	resume := sync.OnceFunc(func() { close(until) })
	defer resume()
	b.config.Handler = &blocked{b.recorder, until}
	introduce(a, b)
	a.await(t, "up")
	c, sent := a.transport.peer(2).out[data].Load(), uint64(0)
	for full := false; !full; {
		sent++
		c.outbox.mu.Lock()
		c.outbox.begin()
		c.outbox.item(new(messageItem(1, appOf(1, 2, sent, make([]byte, 30_000)))))
		c.outbox.cutPiece()
		c.tls.tryWrite(bytes.Join(c.outbox.pieces, nil))
		full = c.hasUnsent()
		c.outbox.mu.Unlock()
	}
	c.queue.signal()
	resume()
	for b.await(t, "message").m.GetIndex() != sent {
	}
}

// introduce makes two nodes each other's peers, and starts them.
func introduce(a, b *testNode) {
	a.config.Peers = []Peer{{ID: b.id, Address: b.address, Disk: diskOf(b.id)}}
	b.config.Peers = []Peer{{ID: a.id, Address: a.address, Disk: diskOf(a.id)}}
	a.join()
	b.join()
}

// tlsOf returns nil for "", and else a TLS with the keysOf, which is optional after a "?".
func tlsOf(setting string) *TLS {
	if setting == "" {
		return nil
	}
	digits, optional := strings.CutSuffix(setting, "?")
	return NewTLS(keysOf(digits), optional)
}

func TestMatchingTLSSettingsConnect(t *testing.T) {
	for _, c := range []struct {
		a, b string
		tls  bool
	}{{"", "a?", false}, {"a?", "a?", true}, {"a?", "a", true}, {"a", "ab", true}, {"ab", "ba", true}, {"ba", "b", true}} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestNetwork(true)
			a, b := w.newTLSNode(t, 1, "", tlsOf(c.a)), w.newTLSNode(t, 2, "", tlsOf(c.b))
			introduce(a, b)
			defer closeAll(a, b)
			for from, to := range map[*testNode]*testNode{a: b, b: a} {
				from.await(t, "up")
				if secure := from.transport.peer(to.id).out[data].Load().tls != nil; secure != c.tls {
					t.Errorf("%v: node %d uses TLS = %t", c, from.id, secure)
				}
				if got, err := BootstrapQuery(t.Context(), from.transport.config.Dial, to.address, []byte("q")); string(got) != "response to q" {
					t.Errorf("%v: query of node %d = %q, %v", c, from.id, got, err)
				}
			}
		})
	}
}

// Both sides say what is wrong, once a minute, and nothing gets through.
func TestMismatchedTLSSettingsAreExplained(t *testing.T) {
	idA, idB := keysOf("a").Signer().String(), keysOf("b").Signer().String()
	for _, c := range []struct{ dialer, acceptor, dialerSays, acceptorSays string }{
		{"", "a", "the peer requires TLS", "the dialing node uses plaintext"},
		{"a", "", "without responding to TLS", "this node has no --cluster-secret-file"},
		{"a", "b", "the peer uses secret " + idB + ", but this node trusts only " + idA, "secret " + idB + ", which the peer does not trust"},
		{"a?", "b?", "wrong cluster secret", "wrong cluster secret"},
		{"ab", "b", "secret " + idA + ", which the peer does not trust", "the peer uses secret " + idA + ", but this node trusts only " + idB},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestNetwork(true)
			a, b := w.newTLSNode(t, 1, "", tlsOf(c.dialer)), w.newTLSNode(t, 2, "", tlsOf(c.acceptor))
			a.config.Peers, b.config.Peers = []Peer{{ID: 2, Address: b.address, Disk: diskOf(2)}}, []Peer{{ID: 1, Address: "nowhere", Disk: diskOf(1)}}
			a.join()
			defer closeAll(a, b)
			got, err := BootstrapQuery(t.Context(), a.transport.config.Dial, b.address, []byte("q"))
			if _, ok := errors.AsType[*TLSError](err); !ok || !strings.Contains(err.Error(), c.dialerSays) {
				t.Errorf("%v: query = %q, %v", c, got, err)
			}
			b.join()
			time.Sleep(3 * time.Second)
			if mismatch := a.transport.TLSMismatch(2); mismatch == nil || !strings.Contains(mismatch.Error(), c.dialerSays) {
				t.Errorf("%v: TLSMismatch = %v", c, mismatch)
			}
			if len(a.events)+len(b.events) > 0 || a.log.Count(c.dialerSays) != 1 || b.log.Count(c.acceptorSays) != 1 {
				t.Errorf("%v: %d events, logs:\n%s%s", c, len(a.events)+len(b.events), a.log.String(), b.log.String())
			}
		})
	}
}

func TestRotationReplacesConnectionsWithoutDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newTLSNode(t, 1, "", tlsOf("a")), w.newTLSNode(t, 2, "", tlsOf("a"))
		introduce(a, b)
		defer closeAll(a, b)
		a.await(t, "up")
		b.await(t, "up")
		for _, round := range []string{"ab", "ba", "b"} {
			if lost := a.log.Count("connection lost"); lost > 0 {
				t.Errorf("%d connections lost before a secret was removed", lost)
			}
			a.tls.SetKeys(t.Context(), keysOf(round))
			b.tls.SetKeys(t.Context(), keysOf(round))
		}
		time.Sleep(time.Second)
		if n := a.log.Count(errSecretRemoved.Error()); n != 4 || a.count()["down"]+b.count()["down"] > 0 || !a.transport.Connected(2) {
			t.Errorf("want 4 connections replaced one by one, got log:\n%s", a.log.String())
		}
	})
}

// A node that still has only the removed secret loses its connections, although it does nothing.
func TestRemovedSecretEndsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		a, b := w.newTLSNode(t, 1, "", tlsOf("ba")), w.newTLSNode(t, 2, "", tlsOf("ab"))
		introduce(a, b)
		a.await(t, "up")
		b.await(t, "up")
		a.tls.SetKeys(t.Context(), keysOf("b"))
		synctest.Wait()
		if a.count()["down"] != 1 {
			t.Errorf("the peer is not down; log:\n%s", a.log.String())
		}
		time.Sleep(2 * time.Second)
		if a.transport.Connected(2) || b.transport.Connected(1) {
			t.Error("the nodes have reconnected")
		}
		b.tls.SetKeys(t.Context(), keysOf("b"))
		a.await(t, "up")
		if mismatch := a.transport.TLSMismatch(2); mismatch != nil {
			t.Errorf("TLSMismatch = %v after a successful dial", mismatch)
		}
		closeAll(a, b)
		if n := len(a.tls.conns) + len(b.tls.conns); n > 0 {
			t.Errorf("%d closed connections are still tracked", n)
		}
	})
}

// A flood of silent connections arrives before each of the dialer's writes but the first.
func TestSilentConnectionsDoNotCloseTLSHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		b := w.newTLSNode(t, 2, "", tlsOf("a"))
		defer closeAll(b)
		writes := 0
		dial := tlsOf("a").Dialer(func(ctx context.Context, address string) (net.Conn, error) {
			nc, err := w.dialer(1)(ctx, address)
			return shapedConn{nc, func(nc net.Conn, data []byte) (int, error) {
				for i := 0; writes > 0 && i < 2*handshakesMax; i++ {
					w.dialer(9)(ctx, address)
				}
				writes++
				return nc.Write(data)
			}}, err
		})
		if got, err := BootstrapQuery(t.Context(), dial, b.address, []byte("q")); string(got) != "response to q" || writes < 3 {
			t.Errorf("query = %q, %v after %d writes", got, err, writes)
		}
	})
}

func TestTLSHidesMessages(t *testing.T) {
	t.Setenv(useTLS, "1")
	synctest.Test(t, func(t *testing.T) {
		var wire logtest.Buffer
		a, b := shapedPair(t, func(nc net.Conn, b []byte) (int, error) {
			wire.Write(b)
			return nc.Write(b)
		})
		defer closeAll(a, b)
		a.transport.Send(1, []*pb.Message{appOf(1, 2, 1, []byte("card number"))})
		if got := b.await(t, "message").m.GetEntries()[0].GetData(); string(got) != "card number" || wire.Count("card number")+wire.Count(magic) > 0 {
			t.Errorf("received %q, and the wire had %q", got, wire.String())
		}
	})
}
