package server_test

import (
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func longFetch() *kmsg.FetchRequest {
	req := kafkatest.Fetch(12, 9)
	req.MaxWaitMillis = 300_000
	return req
}

// A waiting request keeps its connection slot while its client is there, and not for long after.
func TestHangUpFreesConnectionSlot(t *testing.T) {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType = 3, "g", "consumer"
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 300_000, 300_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	create := kafkatest.CreateTopics(7, nil)
	create.TimeoutMillis = 300_000
	produce := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))
	produce.TimeoutMillis = 300_000
	for _, x := range []struct {
		req    kmsg.Request
		within time.Duration
	}{
		{longFetch(), 2 * time.Second},
		{join, 2 * time.Second},
		{create, 13 * time.Second},
		{produce, 2 * time.Second},
	} {
		t.Run(kmsg.NameForKey(x.req.Key()), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := fakenode.TwoPartitions()
				h := servertest.Start(t, server.Config{MaxConnections: 2}, node)
				defer h.Stop()
				h.Coordinator.Start()
				defer h.Coordinator.Close()
				member := h.Client()
				defer member.Close()
				kafkatest.FindCoordinator(member, 4, "g")
				synctest.Wait()
				kafkatest.RoundTrip(member, join) // a later join waits for this member
				node.At("t", 0).Hold()
				node.CreateGate = make(chan struct{})
				c := h.Client()
				c.Send(x.req)
				time.Sleep(time.Minute)
				h.Client().WantClosed()
				synctest.Wait()
				h.WantLog("max.connections")
				c.Close()
				time.Sleep(x.within)
				next := h.Client()
				defer next.Close()
				next.WantOpen()
				h.WantNoLog()
			})
		})
	}
}

// A client that closes its sending side during a long poll gets an early response. The requests
// behind the poll, which exceed the read-ahead, are served.
func TestHalfCloseEndsLongPollAndKeepsLaterRequests(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	h := servertest.StartOn(t, server.Config{}, fakenode.TwoPartitions(), l)
	defer h.Stop()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	c := kafkatest.NewClient(t, nc)
	defer c.Close()
	acked := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))
	unacked := kafkatest.ProduceOne(9, 0, kafkatest.Plain(1, strings.Repeat("x", 8<<10)))
	c.Sent, c.CorrelationID = []kmsg.Request{longFetch(), acked}, 2
	frames := net.Buffers{kafkatest.Frame(longFetch(), 1), kafkatest.Frame(unacked, 0), kafkatest.Frame(acked, 2)}
	if _, err := frames.WriteTo(nc); err != nil {
		t.Fatal(err)
	}
	if err := nc.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	nc.SetReadDeadline(time.Now().Add(time.Minute))
	kafkatest.WantFetched(t, c.Receive(), "0:0<9")
	kafkatest.WantProduced(t, c.Receive(), "0:0@10,0")
	c.WantClosed()
	h.WantNoLog()
}
