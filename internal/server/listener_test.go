package server_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// otherNode has the listeners default and shared. The fake node also has the listener own.
const otherNode = 8

// onListener runs f with a client of one listener of a two-node cluster.
func onListener(t *testing.T, name string, f func(*servertest.Harness, *kafkatest.Client)) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		node.AddBroker(otherNode, "")
		if err := node.Finalize(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		node.Mu.Lock()
		for id, names := range map[int32][]string{fakenode.ID: {"default", "shared", "own"}, otherNode: {"default", "shared"}} {
			c := &metadata.RegisterNode{Node: id, Nonce: metadata.ID{0xff}, Host: "default", Port: id, Rack: fmt.Sprint("rack", id)}
			for _, name := range names {
				c.Listeners = append(c.Listeners, metadata.Listener{Name: name, Host: name, Port: id})
			}
			node.Apply(c)
		}
		node.Mu.Unlock()
		l := memnet.NewListener()
		h := servertest.StartOn(t, server.Config{}, node, server.Endpoint{Listener: l, Config: &request.Listener{Name: name}})
		defer h.Stop()
		c := kafkatest.NewClient(t, l.Dial())
		defer c.Close()
		f(h, c)
	})
}

// Every response with an address has that of the client's listener, and none sends the client to a
// node without that listener.
func TestResponsesUseTheClientsListener(t *testing.T) {
	for name, want := range map[string][]string{
		"shared": {
			"read replica 8", "Metadata shared:7", "Metadata shared:8", "v9 code 0 leader 8", "v5 code 0 leader 8",
			"DescribeCluster shared:7", "DescribeCluster shared:8", "DescribeTopicPartitions leader 8",
			"Produce shared:8", "Fetch shared:8", "read replica 8", "coordinator code 0 shared:7", "coordinator code 0 shared:8",
		},
		"own": {
			"read replica -1", "Metadata own:7", "v9 code 72 leader -1", "v5 code 5 leader -1",
			"DescribeCluster own:7", "DescribeTopicPartitions leader -1",
			"read replica -1", "coordinator code 0 own:7", "coordinator code 15 :-1",
		},
	} {
		onListener(t, name, func(h *servertest.Harness, c *kafkatest.Client) {
			var got []string
			note := func(format string, args ...any) { got = append(got, fmt.Sprintf(format, args...)) }
			fetch := func(rack int) {
				req := kafkatest.Fetch(16, 0)
				req.Rack = fmt.Sprint("rack", rack)
				resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
				for _, b := range resp.Brokers {
					note("Fetch %s:%d", b.Host, b.Port)
				}
				note("read replica %d", resp.Topics[0].Partitions[0].PreferredReadReplica)
			}
			h.Node.At("t", 0).SetStatus(func(s *partition.Status) {
				s.InSync, s.Current = []raftid.Replica{metadata.ReplicaID(fakenode.ID, 1), metadata.ReplicaID(otherNode, 1)}, 0b11
			})
			fetch(otherNode)

			h.Node.SetLeader("t", 0, otherNode, 4, fakenode.ID, otherNode)
			h.Node.At("t", 0).SetStatus(func(s *partition.Status) { s.Ready = false })
			for _, b := range kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(9)).Brokers {
				note("Metadata %s:%d", b.Host, b.Port)
			}
			for _, version := range []int16{9, 5} {
				p := kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(version, "t")).Topics[0].Partitions[0]
				note("v%d code %d leader %d", version, p.ErrorCode, p.Leader)
			}
			for _, b := range kafkatest.Ask[*kmsg.DescribeClusterResponse](c, &kmsg.DescribeClusterRequest{}).Brokers {
				note("DescribeCluster %s:%d", b.Host, b.Port)
			}
			described := kafkatest.Ask[*kmsg.DescribeTopicPartitionsResponse](c, &kmsg.DescribeTopicPartitionsRequest{})
			note("DescribeTopicPartitions leader %d", described.Topics[0].Partitions[0].LeaderID)
			h.Node.At("t", 0).AckFunc = func(batch.Header) partition.Ack { return partition.Ack{Err: raftgroup.ErrNotLeader} }
			for _, b := range kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(10, -1, kafkatest.Plain(1, ""))).Brokers {
				note("Produce %s:%d", b.Host, b.Port)
			}
			fetch(fakenode.ID)
			for range 2 {
				found := kafkatest.FindCoordinator(c, 4, "g")
				note("coordinator code %d %s:%d", found.ErrorCode, found.Host, found.Port)
				offsets, _ := h.Node.Topics().ByName(metadata.OffsetsTopic)
				for i := range offsets.Partitions {
					h.Node.SetLeader(offsets.Name, int32(i), otherNode, 4, otherNode)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("listener %s:\n got %q\nwant %q", name, got, want)
			}
		})
	}
}
