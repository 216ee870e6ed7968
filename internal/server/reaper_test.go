package server_test

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// wantClosedAfter checks that the server closes the connection least after began, within two ticks.
func wantClosedAfter(c *kafkatest.Client, least time.Duration, began time.Time) {
	c.T.Helper()
	c.WantClosed()
	if took := time.Since(began); took < least || took > least+2*request.Tick {
		c.T.Errorf("closed after %v, want %v", took, least)
	}
}

func TestIdleConnectionsAreClosed(t *testing.T) {
	const idle = 90 * time.Second
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		h := servertest.Start(t, server.Config{ConnectionIdleMax: idle}, node)
		defer h.Stop()
		began := time.Now()
		silent, active, half, produced := h.Client(), h.Client(), h.Client(), h.Client()
		half.Raw <- []byte{0, 0} // half a length field does not start a request
		time.Sleep(40 * time.Second)
		active.WantOpen()
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](produced, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))), storedAt(9))
		wantClosedAfter(silent, idle, began)
		wantClosedAfter(half, idle, began)
		wantClosedAfter(active, idle, began.Add(40*time.Second))
		wantClosedAfter(produced, idle, began.Add(40*time.Second))
		h.WantNoLog()
	})
}

// A connection with an in-flight produce request or a long poll is never idle. Idle time starts at
// the last response.
func TestBusyConnectionsAreNotIdle(t *testing.T) {
	const idle = 10 * time.Second
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		p := node.At("t", 0)
		p.Hold()
		h := servertest.Start(t, server.Config{ConnectionIdleMax: idle}, node)
		defer h.Stop()
		producer, consumer := h.Client(), h.Client()
		req := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))
		req.TimeoutMillis = 600_000
		producer.Send(req, req)
		fetch := kafkatest.Fetch(12, 3)
		fetch.Topics[0].Partitions[0].Partition, fetch.MaxWaitMillis = 1, 100_000
		consumer.Send(fetch)
		time.Sleep(95 * time.Second)
		p.Finish(1)
		kafkatest.WantProduced(t, producer.Receive(), storedAt(9))
		kafkatest.WantFetched(t, consumer.Receive(), "1:0<3")
		wantClosedAfter(consumer, idle, time.Now())
		time.Sleep(2 * idle)
		p.Finish(1)
		kafkatest.WantProduced(t, producer.Receive(), storedAt(10))
		wantClosedAfter(producer, idle, time.Now())
		h.WantNoLog()
	})
}

func TestNegativeIdleTimeoutKeepsConnections(t *testing.T) {
	servertest.Run(t, server.Config{ConnectionIdleMax: -1}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		time.Sleep(2 * time.Hour)
		c.WantOpen()
	})
}

// A connection that stalls at any point of a frame is closed, and its memory is released.
func TestStalledRequestClosesConnection(t *testing.T) {
	produce := kafkatest.Frame(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", 1<<20))), 1)
	for _, sent := range [][]byte{produce[:4], produce[:8], produce[:12], produce[:1<<19], produce[:len(produce)-1], kafkatest.Frame(kafkatest.Metadata(9, "t"), 1)[:20]} {
		synctest.Test(t, func(t *testing.T) {
			h := servertest.Start(t, server.Config{}, fakenode.TwoPartitions())
			defer h.Stop()
			c, other := h.Client(), h.Client()
			defer other.Close()
			c.Raw <- sent
			wantClosedAfter(c, server.StallTimeout, time.Now())
			synctest.Wait()
			h.WantLog("connections=1", "client stalled while sending a request", "example_remote=pipe")
			if b := &h.Server.Budgets; b.Produce.Reserved()+b.Requests.Reserved() != 0 {
				t.Errorf("%d and %d bytes still reserved, want 0", b.Produce.Reserved(), b.Requests.Reserved())
			}
			other.WantOpen()
		})
	}
}

// A slow client stays connected as long as it makes progress.
func TestSlowSenderStaysConnected(t *testing.T) {
	servertest.Run(t, server.Config{}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		frame := kafkatest.Frame(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", 1<<20))), 1)
		for len(frame) > 0 {
			n := min(len(frame), server.ReadProgressBytes)
			c.Raw <- frame[:n]
			frame = frame[n:]
			time.Sleep(server.StallTimeout - request.Tick)
		}
		body, err := c.ReceiveFrame()
		if err != nil || body[3] != 1 {
			t.Errorf("response = %x, %v; want correlation ID 1", body, err)
		}
	})
}

// A client that does not read its fetch or produce responses is disconnected.
func TestUnreadResponsesCloseConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, server.Config{}, fakenode.TwoPartitions())
		defer h.Stop()
		consumer, producer, slow := h.Client(), h.Client(), h.Client()
		consumer.Send(kafkatest.Fetch(12, 0))
		producer.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		// A slow reader stays connected.
		large := strings.Repeat("x", 3*server.WriteProgressBytes)
		h.Node.At("t", 1).Append(kafkatest.Plain(1, large))
		slow.Send(kafkatest.Fetch(12, 9, 3))
		for range 3 {
			time.Sleep(server.StallTimeout - request.Tick)
			if _, err := io.ReadFull(slow.Conn, make([]byte, server.WriteProgressBytes)); err != nil {
				t.Fatalf("slow reader was disconnected: %v", err)
			}
		}
		for _, c := range []*kafkatest.Client{consumer, producer} {
			if n, err := c.Conn.Read(make([]byte, 1)); n > 0 || err == nil {
				t.Error("stalled reader is still connected")
			}
			c.Close()
		}
		slow.Close()
		synctest.Wait()
		h.WantLog("connections=2", "client stalled while reading a response")
		if b := &h.Server.Budgets; b.Responses.Reserved()+b.ProducePartitions.Reserved() != 0 {
			t.Errorf("%d and %d bytes still reserved, want 0", b.Responses.Reserved(), b.ProducePartitions.Reserved())
		}
	})
}

// When a budget is near its limit, the stall timeout is shorter, but only for connections that hold
// its memory.
func TestStallTimeoutIsShorterNearMemoryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, server.Config{QueuedRequestBytesMax: 8 << 20}, fakenode.TwoPartitions())
		defer h.Stop()
		frame := kafkatest.Frame(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", 1<<20))), 1)
		other := h.Client()
		defer other.Close()
		// charged to another budget
		other.Raw <- kafkatest.Frame(kafkatest.Metadata(9, "t"), 1)[:20]
		var halves []*kafkatest.Client
		for range 3 {
			c := h.Client()
			c.Raw <- frame[:batch.HeaderSize+1<<19]
			halves = append(halves, c)
		}
		synctest.Wait()
		good := h.Client()
		defer good.Close()
		began := time.Now()
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](good, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", 1<<20)))), storedAt(9))
		if took := time.Since(began); took > server.StallTimeoutNearLimit+2*request.Tick {
			t.Errorf("response after %v, want it within the short stall timeout", took)
		}
		for _, c := range halves {
			c.WantClosed()
		}
		other.Raw <- kafkatest.Frame(kafkatest.Metadata(9, "t"), 1)[20:]
		if _, err := other.ReceiveFrame(); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		h.WantLog("client stalled while sending a request")
	})
}
