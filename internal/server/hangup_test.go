package server_test

import (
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
