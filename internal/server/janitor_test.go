package server

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// endsAfter wants the connection to be closed by the server so long after began, not before and not much later.
func (c *client) endsAfter(least time.Duration, began time.Time) {
	c.T.Helper()
	c.WantClosed()
	if took := time.Since(began); took < least || took > least+2*tick {
		c.T.Errorf("closed after %v, want %v", took, least)
	}
}

// open wants the connection to be served.
func (c *client) WantOpen() {
	c.T.Helper()
	ask[*kmsg.MetadataResponse](c, metadataOf(9))
}

func TestIdleConnectionsAreClosed(t *testing.T) {
	const idle = 90 * time.Second
	synctest.Test(t, func(t *testing.T) {
		node := twoPartitions()
		h := start(t, Config{ConnectionIdleMax: idle}, node)
		defer h.Stop()
		began := time.Now()
		silent, active, half, produced := h.Client(), h.Client(), h.Client(), h.Client()
		half.Raw <- []byte{0, 0} // two bytes of a length are no request
		time.Sleep(40 * time.Second)
		active.WantOpen()
		wantAnswers(t, ask[*kmsg.ProduceResponse](produced, one(9, -1, plain(1, ""))), "0:0@9,0")
		silent.endsAfter(idle, began)
		half.endsAfter(idle, began)
		active.endsAfter(idle, began.Add(40*time.Second))
		produced.endsAfter(idle, began.Add(40*time.Second))
		h.WantNoLog()
	})
}

// A produce without an answer and a fetch that waits are no idleness, however long they take; and idleness begins with the
// last answer.
func TestBusyConnectionsAreNotIdle(t *testing.T) {
	const idle = 10 * time.Second
	synctest.Test(t, func(t *testing.T) {
		node := twoPartitions()
		p := node.At("t", 0)
		p.Hold()
		h := start(t, Config{ConnectionIdleMax: idle}, node)
		defer h.Stop()
		producer, consumer := h.Client(), h.Client()
		req := one(9, -1, plain(1, ""))
		req.TimeoutMillis = 600_000
		producer.Send(req, req)
		fetch := fetchOf(12, 3)
		fetch.Topics[0].Partitions[0].Partition, fetch.MaxWaitMillis = 1, 100_000
		consumer.Send(fetch)
		time.Sleep(95 * time.Second)
		p.Finish(1)
		wantAnswers(t, producer.Receive(), "0:0@9,0")
		wantFetched(t, consumer.Receive(), "1:0<3")
		consumer.endsAfter(idle, time.Now())
		time.Sleep(2 * idle)
		p.Finish(1)
		wantAnswers(t, producer.Receive(), "0:0@10,0")
		producer.endsAfter(idle, time.Now())
		h.WantNoLog()
	})
}

func TestIdleConnectionsStayWhenTheyMay(t *testing.T) {
	served(t, Config{ConnectionIdleMax: -1}, newFakeNode(), func(t *testing.T, h *harness, c *client) {
		time.Sleep(2 * time.Hour)
		c.WantOpen()
	})
}

// The janitor never closes a connection whose reader has seen a request: one of the two comes first.
func TestIdleAndARequestAtOnce(t *testing.T) {
	var a connActivity
	a.idleSince.Store(5)
	if a.isIdle(8, 3) || !a.isIdle(9, 3) || a.isIdle(9, 3) {
		t.Error("idle for 3 ticks is not idle for more than 3, or idle twice")
	}
	if a.idleSince.Swap(0) != idleClosed {
		t.Error("the reader does not hear that the connection is closed")
	}
	a.idleSince.Store(5)
	a.inFlight.Store(2)
	if a.isIdle(100, 3) {
		t.Error("idle with a produce unanswered")
	}
	a.responded(2, 99)
	if a.isIdle(100, 3) || !a.isIdle(103, 3) {
		t.Error("idleness does not begin with the last answer")
	}
	a.idleSince.Store(0)
	if a.responded(0, 110); a.isIdle(200, 3) {
		t.Error("idle in the middle of a request")
	}
}

// lateConn brings a request in the moment in which the janitor closes its connection as idle.
type lateConn struct {
	streamConn
	c *connection
}

func (l *lateConn) Read(b []byte) (int, error) {
	l.c.activity.idleSince.Store(idleClosed)
	return l.streamConn.Read(b)
}

func TestNothingIsCarriedOutAfterTheIdleEnd(t *testing.T) {
	s, err := newServer(Config{}, newFakeNode(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	nc := &lateConn{streamConn: streamConn{Reader: bytes.NewReader(frameOf(createOf(7, nil), 1))}}
	nc.c = newConnection(s, newConnections(), nc, t.Context(), make(chan struct{}))
	nc.c.run()
	if topics := s.Node.Topics().All(); len(topics) > 0 || nc.written > 0 || !errors.Is(nc.c.closeReason.err, errIdle) {
		t.Errorf("%d topics are created, %d bytes answered: %v", len(topics), nc.written, nc.c.closeReason.err)
	}
}

// Half of a frame does not lie in memory for ever, whatever it is the half of.
func TestRequestsThatStopInTheMiddle(t *testing.T) {
	produce := frameOf(one(9, -1, plain(1, strings.Repeat("x", 1<<20))), 1)
	for _, sent := range [][]byte{produce[:4], produce[:8], produce[:12], produce[:1<<19], produce[:len(produce)-1], frameOf(metadataOf(9, "t"), 1)[:20]} {
		synctest.Test(t, func(t *testing.T) {
			h := start(t, Config{}, twoPartitions())
			defer h.Stop()
			c, other := h.Client(), h.Client()
			defer other.Close()
			c.Raw <- sent
			c.endsAfter(stallTimeout, time.Now())
			synctest.Wait()
			h.WantLog("connections=1", "the client sent no more of a request that it had begun", "one_remote=pipe")
			if b := &h.Server.Budgets; b.Produce.Reserved()+b.Requests.Reserved() != 0 {
				t.Errorf("%d and %d bytes are still lent", b.Produce.Reserved(), b.Requests.Reserved())
			}
			other.WantOpen()
		})
	}
}

// A client with a slow line is not cut, as long as something comes.
func TestSlowRequests(t *testing.T) {
	served(t, Config{}, twoPartitions(), func(t *testing.T, h *harness, c *client) {
		frame := frameOf(one(9, -1, plain(1, strings.Repeat("x", 1<<20))), 1)
		for len(frame) > 0 {
			n := min(len(frame), readProgressBytes)
			c.Raw <- frame[:n]
			frame = frame[n:]
			time.Sleep(stallTimeout - tick)
		}
		body, err := c.ReceiveFrame()
		if err != nil || body[3] != 1 {
			t.Errorf("answer %x, %v", body, err)
		}
	})
}

// A client that does not take its answers is cut: those of fetches and of produces.
func TestAnswersThatAreNotTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := start(t, Config{}, twoPartitions())
		defer h.Stop()
		consumer, producer, slow := h.Client(), h.Client(), h.Client()
		consumer.Send(fetchOf(12, 0))
		producer.Send(one(9, -1, plain(1, "")), one(9, -1, plain(1, "")))
		// One that takes them slowly is not.
		large := strings.Repeat("x", 3*writeProgressBytes)
		h.Node.At("t", 1).Append(plain(1, large))
		slow.Send(fetchOf(12, 9, 3))
		for range 3 {
			time.Sleep(stallTimeout - tick)
			if _, err := io.ReadFull(slow.Conn, make([]byte, writeProgressBytes)); err != nil {
				t.Fatalf("a slow reader is cut: %v", err)
			}
		}
		for _, c := range []*client{consumer, producer} {
			if n, err := c.Conn.Read(make([]byte, 1)); n > 0 || err == nil {
				t.Error("a client that did not take its answer is not cut")
			}
			c.Close()
		}
		slow.Close()
		synctest.Wait()
		h.WantLog("connections=2", "the client did not take its answer")
		if b := &h.Server.Budgets; b.Responses.Reserved()+b.ProducePartitions.Reserved() != 0 {
			t.Errorf("%d and %d bytes are still lent", b.Responses.Reserved(), b.ProducePartitions.Reserved())
		}
	})
}

// While others need the memory, the patience is shorter; but only with those that hold it.
func TestStallsAreShorterWhenMemoryIsScarce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := start(t, Config{QueuedRequestBytesMax: 8 << 20}, twoPartitions())
		defer h.Stop()
		frame := frameOf(one(9, -1, plain(1, strings.Repeat("x", 1<<20))), 1)
		other := h.Client()
		defer other.Close()
		other.Raw <- frameOf(metadataOf(9, "t"), 1)[:20] // holds nothing that is scarce
		var halves []*client
		for range 3 {
			c := h.Client()
			c.Raw <- frame[:batch.HeaderSize+1<<19]
			halves = append(halves, c)
		}
		synctest.Wait()
		good := h.Client()
		defer good.Close()
		began := time.Now()
		wantAnswers(t, ask[*kmsg.ProduceResponse](good, one(9, -1, plain(1, strings.Repeat("x", 1<<20)))), "0:0@9,0")
		if took := time.Since(began); took > stallTimeoutNearLimit+2*tick {
			t.Errorf("answered after %v", took)
		}
		for _, c := range halves {
			c.WantClosed()
		}
		other.Raw <- frameOf(metadataOf(9, "t"), 1)[20:]
		if _, err := other.ReceiveFrame(); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		h.WantLog("the client sent no more of a request")
	})
}
