package transport

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// streamTest is two nodes. Node 2 echoes the head of each stream after its first byte, and then
// whatever arrives.
type streamTest struct {
	*testing.T
	w    *testNetwork
	a, b *testNode
}

func echoStream(_ context.Context, head []byte, nc net.Conn) error {
	if string(head) == "unwanted" {
		return errors.New("no such user")
	}
	head = bytes.Clone(head)
	go func() {
		defer nc.Close()
		if _, err := nc.Read(make([]byte, 1)); err == nil {
			io.Copy(nc, io.MultiReader(bytes.NewReader(head), nc))
		}
	}()
	return nil
}

// withStreams runs test on connected nodes, which have the TLS setting of tlsOf.
func withStreams(t *testing.T, setting string, test func(streamTest)) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestNetwork(true)
		s := streamTest{t, w, w.newTLSNode(t, 1, "", tlsOf(setting)), w.newTLSNode(t, 2, "", tlsOf(setting))}
		s.b.config.Streams = echoStream
		introduce(s.a, s.b)
		defer closeAll(s.a, s.b)
		s.a.await(t, "up")
		s.b.await(t, "up")
		test(s)
	})
}

func (s streamTest) open() net.Conn {
	nc, err := s.a.transport.OpenStream(s.Context(), 2, []byte("head"))
	if err != nil {
		s.Error(err)
	}
	return nc
}

// wantOpen checks how many streams each node counts.
func (s streamTest) wantOpen(want int) {
	s.Helper()
	synctest.Wait()
	for direction, p := range map[int]*peer{dialed: s.a.transport.peer(2), accepted: s.b.transport.peer(1)} {
		p.mu.Lock()
		if got := p.streams.open[direction]; got != want {
			s.Errorf("node %d has %d streams, want %d", p.t.config.Self, got, want)
		}
		p.mu.Unlock()
	}
}

func TestStreamCarriesBytesBesideRaft(t *testing.T) {
	for _, setting := range []string{"", "a"} {
		withStreams(t, setting, func(s streamTest) {
			nc, sent := s.open(), bytes.Repeat([]byte("0123456789"), 30_000)
			go nc.Write(append([]byte{0}, sent...))
			<-time.After(time.Minute) // the stream is blocked, and outlives its handshake timeout
			if s.a.transport.Notify(2, 1, nil); s.b.await(s, "notified").kind != 1 || s.a.log.Count("connection lost") > 0 {
				s.Errorf("a blocked stream has disturbed the other connections:\n%s", s.a.log.String())
			}
			got := make([]byte, len("head")+len(sent))
			if _, err := io.ReadFull(nc, got); err != nil || string(got) != "head"+string(sent) {
				s.Errorf("TLS %q: echo = %.20q, %v", setting, got, err)
			}
			s.wantOpen(1)
			nc.Close()
			s.wantOpen(0)

			_, err := s.a.transport.OpenStream(s.Context(), 2, []byte("unwanted"))
			if remote, ok := errors.AsType[*RemoteError](err); !ok || remote.Text != "no such user" {
				s.Errorf("OpenStream = %v, want the handler's error", err)
			}
			s.wantOpen(0)
		})
	}
}

// However a peer goes, neither side keeps a stream, and further ones fail without a wait.
func TestStreamsEndWithTheirPeer(t *testing.T) {
	for name, end := range map[string]func(streamTest){
		"killed":           func(s streamTest) { s.w.kill(2) },
		"dialer closed":    func(s streamTest) { s.a.transport.Close() },
		"acceptor closed":  func(s streamTest) { s.b.listener.Close() },
		"dialer removed":   func(s streamTest) { s.b.transport.SetPeers([]Peer{{ID: 1, Disk: diskOf(1), Removed: true}}) },
		"acceptor removed": func(s streamTest) { s.a.transport.SetPeers([]Peer{{ID: 2, Disk: diskOf(2), Removed: true}}) },
		"secret removed":   func(s streamTest) { s.b.tls.SetKeys(s.Context(), keysOf("b")) },
		"frozen": func(s streamTest) {
			thaw := s.w.freeze(2)
			start := time.Now()
			if _, err := s.a.transport.OpenStream(s.Context(), 2, nil); err != ErrNotConnected || time.Since(start) > 3200*time.Millisecond {
				s.Errorf("OpenStream = %v after %v, want %v within the idle timeout", err, time.Since(start), ErrNotConnected)
			}
			s.w.kill(2)
			thaw()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withStreams(t, "a", func(s streamTest) {
				nc := s.open()
				end(s)
				s.wantOpen(0)
				start := time.Now()
				_, readErr := nc.Read(make([]byte, 1))
				if _, err := s.a.transport.OpenStream(s.Context(), 2, nil); readErr == nil || err != ErrNotConnected || time.Since(start) > 0 {
					s.Errorf("Read = %v and OpenStream = %v after %v", readErr, err, time.Since(start))
				}
			})
		})
	}
}

// A burst up to the limit evicts no handshake.
func TestStreamsAreLimited(t *testing.T) {
	withStreams(t, "", func(s streamTest) {
		var opening sync.WaitGroup
		for range streamsMax - 1 {
			opening.Go(func() { s.open() })
		}
		last := s.open()
		opening.Wait()
		if _, err := s.a.transport.OpenStream(s.Context(), 2, nil); err != ErrBusy {
			s.Errorf("OpenStream = %v, want %v", err, ErrBusy)
		}
		if _, rej := s.w.dialAs(s.T, s.b.address, s.hello()); rej == nil || !strings.Contains(rej.text, ErrBusy.Error()) {
			s.Errorf("the acceptor responds with %v, want its limit", rej)
		}
		last.Close()
		s.wantOpen(streamsMax - 1)
		s.open()
		if _, err := s.a.transport.OpenStream(s.Context(), 2, make([]byte, streamHeadMax+1)); err != ErrTooLarge {
			s.Errorf("OpenStream = %v, want %v", err, ErrTooLarge)
		}
	})
}

func TestStreamsDoNotHurryRotation(t *testing.T) {
	withStreams(t, "ab", func(s streamTest) {
		for range 20 {
			go func(nc net.Conn) {
				io.Copy(io.Discard, nc)
				nc.Close()
			}(s.open())
		}
		s.a.tls.SetKeys(s.Context(), keysOf("ba"))
		start := time.Now()
		s.b.tls.SetKeys(s.Context(), keysOf("b"))
		if took := time.Since(start); took != 4*revokePause || s.b.count()["down"] > 0 {
			s.Errorf("rotation took %v, want a full pause for each of 4 connections:\n%s", took, s.b.log.String())
		}
		s.wantOpen(0)
	})
}

// hello is node 1's hello for a stream.
func (s streamTest) hello() hello {
	return hello{versionMin, versionMax, streamChannel, testCluster, 1, diskOf(1), 2, s.a.transport.process, introduction{}}
}

func TestStreamNeedsAnAttachedProcess(t *testing.T) {
	withStreams(t, "", func(s streamTest) {
		for want, change := range map[string]func(*hello){
			"belongs to cluster": func(h *hello) { h.cluster[0]++ },
			"is not known":       func(h *hello) { h.from = 0 },
			"not connected":      func(h *hello) { h.from = 8 },
			"has disk id":        func(h *hello) { h.disk[0]++ },
			"another process":    func(h *hello) { h.process++ },
		} {
			h := s.hello()
			change(&h)
			if _, rej := s.w.dialAs(s.T, s.b.address, h); rej == nil || !strings.Contains(rej.text, want) {
				s.Errorf("rejection = %v, want %q", rej, want)
			}
		}
		s.wantOpen(0)
	})
	withStreams(t, "a", func(s streamTest) {
		if _, rej := s.w.dialAs(s.T, s.b.address, s.hello()); rej == nil || rej.code != rejectPlaintext {
			s.Errorf("rejection of plaintext = %v", rej)
		}
	})
}
