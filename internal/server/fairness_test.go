package server_test

import (
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func findCoordinators(keys, keyBytes int) *kmsg.FindCoordinatorRequest {
	return &kmsg.FindCoordinatorRequest{Version: 6, CoordinatorKeys: slices.Repeat([]string{strings.Repeat("g", keyBytes)}, keys)}
}

// wantNoWait checks that req is served without waiting for other clients.
func wantNoWait(t *testing.T, c *kafkatest.Client, req kmsg.Request) {
	t.Helper()
	began := time.Now()
	if kafkatest.RoundTrip(c, req); time.Since(began) > 0 {
		t.Errorf("%T waited %v, want no wait", req, time.Since(began))
	}
}

// Frames that are announced but not sent hold no memory, so not even large requests wait for them.
func TestAnnouncedFramesHoldNoBudget(t *testing.T) {
	servertest.Run(t, server.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, length := range []uint32{500 << 10, wire.FrameBytesMax} {
			start := kafkatest.Frame(findCoordinators(1, 10_000), 1)
			binary.BigEndian.PutUint32(start, length)
			defer flood(h, 150, start)()
		}
		if n := server.ReservedBytes(h.Server); n != 0 {
			t.Errorf("%d bytes reserved, want 0", n)
		}
		wantNoWait(t, c, findCoordinators(10, 10_000))
		wantNoWait(t, c, findCoordinators(100, 10_000))
		h.Cancel() // so that the unfinished frames are not logged as truncated
		synctest.Wait()
	})
}

// Frames that arrive interleaved, and together need many times their budget, are all served.
func TestGrowingFramesDoNotDeadlock(t *testing.T) {
	servertest.Run(t, server.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
		h.Server.Budgets.RequestsLarge.SetLimit(3 << 20)
		frame := kafkatest.Frame(findCoordinators(100, 10_000), 1)
		clients := make([]*kafkatest.Client, 20)
		for i := range clients {
			clients[i] = h.Client()
			defer clients[i].Close()
		}
		for part := range slices.Chunk(frame, 100_000) {
			for _, c := range clients {
				c.Raw <- part
			}
			synctest.Wait()
		}
		began := time.Now()
		for i, c := range clients {
			if _, err := c.ReceiveFrame(); err != nil || time.Since(began) > 0 {
				t.Fatalf("client %d: error %v after %v, want a response at once", i, err, time.Since(began))
			}
		}
	})
}

// While a large request waits for memory at any stage, requests that need some memory are served.
func TestLargeRequestsDoNotHoldUpSmallOnes(t *testing.T) {
	for stage := range 3 {
		t.Run(fmt.Sprint("stage ", stage), func(t *testing.T) {
			servertest.Run(t, server.Config{}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
				b := &h.Server.Budgets
				budget := []*memlimit.Budget{&b.RequestsLarge, &b.DecodedLarge, &b.ResponsesLarge}[stage]
				all, _ := budget.Reserve(budget.Limit(), nil, nil)
				large := h.Client()
				defer large.Close()
				large.Raw <- kafkatest.Frame(findCoordinators(900, 10_000), 1)
				synctest.Wait()
				if n := budget.Waiters(); n != 1 {
					t.Errorf("%d requests wait for the budget, want 1", n)
				}
				wantNoWait(t, c, findCoordinators(2000, 36))
				all.Release()
				if _, err := large.ReceiveFrame(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A client that does not read a large response is closed early only if others need that memory.
func TestUnreadLargeResponseIsDroppedForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, c := servertest.Connect(t, server.Config{}, fakenode.New())
		h.Server.Budgets.ResponsesLarge.SetLimit(16 << 20) // for one response, but not for two
		large := findCoordinators(900, 10_000)
		defer flood(h, 1, kafkatest.Frame(large, 1))()
		time.Sleep(server.StallTimeout / 2)
		h.WantNoLog()
		began := time.Now()
		if kafkatest.RoundTrip(c, large); time.Since(began) > server.StallTimeoutNearLimit {
			t.Errorf("waited %v, want at most %v", time.Since(began), server.StallTimeoutNearLimit)
		}
		synctest.Wait()
		h.WantLog("closed stalled connections", "reading a response")
	})
}

// flood opens connections that all send the same bytes and never read.
func flood(h *servertest.Harness, clients int, bytes []byte) (close func()) {
	var conns []net.Conn
	for range clients {
		nc := h.Listener.Dial()
		conns = append(conns, nc)
		go nc.Write(bytes)
	}
	synctest.Wait()
	return func() {
		for _, nc := range conns {
			nc.Close()
		}
	}
}
