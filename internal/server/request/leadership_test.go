package request_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A partition's leader is written as NODE/LEADER_EPOCH, where "-1/-1" means none, and a node's
// endpoint as NODE=HOST:PORT/RACK_LENGTH.

// formatHints formats the leader hints and broker endpoints of a response.
func formatHints(brokers []string, leaders ...string) string {
	slices.Sort(brokers)
	return strings.Join(leaders, " ") + " " + strings.Join(brokers, " ")
}

const endpoints = "8=broker8.example:9008/0 9=broker9.example:9009/255"

func rackLength(rack *string) int {
	if rack == nil {
		return 0
	}
	return len(*rack)
}

// A partition that is led elsewhere gets error 6 and, in versions that support it, a leader hint
// (KIP-951). A node never redirects a client to itself.
func TestProduceReturnsLeaderHints(t *testing.T) {
	node := fakenode.ThreeNodes()
	for i := int32(2); i < 5; i++ {
		node.At("t", i).AckFunc = func(batch.Header) partition.Ack { return partition.Ack{Base: -1, Err: raftgroup.ErrNotLeader} }
	}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(3); v <= 13; v++ {
			b := kafkatest.Plain(1, "")
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.Produce(v, -1, map[string][][]byte{"t": {b, kafkatest.Plain(1, ""), kafkatest.Plain(1, ""), kafkatest.Plain(1, ""), kafkatest.Plain(1, ""), kafkatest.Plain(1, "")}}))
			var codes, leaders, brokers []string
			for _, p := range resp.Topics[0].Partitions {
				codes = append(codes, fmt.Sprint(p.ErrorCode))
				leaders = append(leaders, fmt.Sprintf("%d/%d", p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch))
			}
			for _, b := range resp.Brokers {
				brokers = append(brokers, fmt.Sprintf("%d=%s:%d/%d", b.NodeID, b.Host, b.Port, rackLength(b.Rack)))
			}
			want := "-1/-1 8/5 9/6 -1/-1 -1/-1 -1/-1 " + endpoints
			if v < 10 {
				want = "-1/-1 -1/-1 -1/-1 -1/-1 -1/-1 -1/-1 "
			}
			if got := formatHints(brokers, leaders...); got != want || strings.Join(codes, " ") != "0 6 6 6 6 3" {
				t.Errorf("v%d: codes %v, leaders %q, want %q", v, codes, got, want)
			}
		}
	})
}

func TestFetchReturnsLeaderHints(t *testing.T) {
	node := fakenode.ThreeNodes()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(4); v <= 17; v++ {
			req := kafkatest.Fetch(v, 0, 0, 0, 0, 0, 0)
			req.Topics[0].Partitions[0].CurrentLeaderEpoch = 2
			resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
			var codes, leaders, brokers []string
			for _, p := range resp.Topics[0].Partitions {
				codes = append(codes, fmt.Sprint(p.ErrorCode))
				leaders = append(leaders, fmt.Sprintf("%d/%d", p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch))
			}
			for _, b := range resp.Brokers {
				brokers = append(brokers, fmt.Sprintf("%d=%s:%d/%d", b.NodeID, b.Host, b.Port, rackLength(b.Rack)))
			}
			want, wantCodes := "7/3 8/5 9/6 -1/-1 -1/-1 -1/-1 7=broker.example:9092/2 "+endpoints, "74 6 6 6 6 3"
			if v < 16 {
				want = "-1/-1 -1/-1 -1/-1 -1/-1 -1/-1 -1/-1 "
			}
			if v < 9 {
				wantCodes = "0 6 6 6 6 3" // no epoch in the request
			}
			if got := formatHints(brokers, leaders...); got != want || strings.Join(codes, " ") != wantCodes {
				t.Errorf("v%d: codes %v, leaders %q, want %q", v, codes, got, want)
			}
		}
	})
}
