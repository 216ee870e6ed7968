package fetch_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A fetch response is written as PARTITION:ERROR<HIGH_WATERMARK for each partition, followed by the
// offsets of each batch. So "0:0<9[0-2][3-5] 1:6" means that partition 0 has the high watermark 9
// and returned two batches, and that partition 1 failed with error 6.

// The other nodes of withRacks.
const nodeB, nodeC = fakenode.ID + 1, fakenode.ID + 2

// withRacks returns a node in rack a that leads t/0 in term 3, with current followers in racks b
// and c.
func withRacks() *fakenode.Node {
	node := fakenode.TwoPartitions()
	node.Mu.Lock()
	node.Apply(&metadata.RegisterNode{Node: fakenode.ID, Nonce: metadata.ID{0xff}, Host: "a.example", Port: 9000, Rack: "a"})
	node.Mu.Unlock()
	node.AddBroker(nodeB, "b")
	node.AddBroker(nodeC, "c")
	node.At("t", 0).SetStatus(func(s *partition.Status) {
		s.InSync = []raftid.Replica{metadata.ReplicaID(fakenode.ID, 1), metadata.ReplicaID(nodeB, 1), metadata.ReplicaID(nodeC, 1)}
		s.Current = 0b111
	})
	return node
}

// following is withRacks with node B as the leader. The local log has 3 uncommitted records.
func following() *fakenode.Node {
	node := withRacks()
	node.SetLeader("t", 0, nodeB, 3, fakenode.ID, nodeB, nodeC)
	node.At("t", 0).SetStatus(func(s *partition.Status) { s.Ready, s.Following, s.InSync, s.LogEnd = false, true, nil, 12 })
	return node
}

func fetchFrom(rack string, offset int64) *kmsg.FetchRequest {
	req := kafkatest.Fetch(12, offset)
	req.Rack = rack
	return req
}

// wantFetched is kafkatest.WantFetched for one partition, whose preferred read replica may follow as
// " to B" or " to C".
func wantFetched(t *testing.T, resp *kmsg.FetchResponse, want string) {
	t.Helper()
	want, node, _ := strings.Cut(want, " to ")
	if len(resp.Topics) > 0 {
		p := &resp.Topics[0].Partitions[0]
		if p.PreferredReadReplica != map[string]int32{"": -1, "B": nodeB, "C": nodeC}[node] {
			t.Errorf("preferred read replica = %d, want %q", p.PreferredReadReplica, node)
		}
		p.PreferredReadReplica = -1
	}
	kafkatest.WantFetched(t, resp, want)
}

func TestLeaderNamesPreferredReadReplica(t *testing.T) {
	for name, x := range map[string]struct {
		rack   string
		config request.Config
		change func(*fakenode.Node)
		want   int32
	}{
		"follower's rack":  {rack: "b", want: nodeB},
		"another one's":    {rack: "c", want: nodeC},
		"leader's rack":    {rack: "a", want: -1},
		"unknown rack":     {rack: "d", want: -1},
		"no rack":          {want: -1},
		"leader selector":  {rack: "b", config: request.Config{NoFollowerFetching: true}, want: -1},
		"follower is down": {rack: "b", change: func(n *fakenode.Node) { n.Down = map[int32]bool{nodeB: true} }, want: -1},
		"follower lags": {rack: "b", want: -1, change: func(n *fakenode.Node) {
			n.At("t", 0).SetStatus(func(s *partition.Status) { s.Current = 0b101 })
		}},
		"at the compaction mark": {rack: "b", want: nodeB, change: func(n *fakenode.Node) {
			n.At("t", 0).SetStatus(func(s *partition.Status) { s.Compaction.Mark = 6 })
		}},
		"below the compaction mark": {rack: "b", want: -1, change: func(n *fakenode.Node) {
			n.At("t", 0).SetStatus(func(s *partition.Status) { s.Compaction.Mark = 9 })
		}},
		"follower is out of sync": {rack: "c", want: -1, change: func(n *fakenode.Node) {
			n.At("t", 0).SetStatus(func(s *partition.Status) { s.InSync = s.InSync[:2] })
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := withRacks()
			if x.change != nil {
				x.change(node)
			}
			_, c := servertest.Connect(t, x.config, node)
			for version := int16(11); version <= 17; version++ {
				req, began := kafkatest.Fetch(version, 6), time.Now()
				req.Rack, req.MinBytes, req.MaxWaitMillis, req.SessionEpoch = x.rack, 1, 1000, 0
				p := kafkatest.Ask[*kmsg.FetchResponse](c, req).Topics[0].Partitions[0]
				if p.ErrorCode != 0 || p.HighWatermark != 9 || p.PreferredReadReplica != x.want || len(p.RecordBatches) > 0 != (x.want < 0) || time.Since(began) > 0 {
					t.Errorf("%s, v%d: response after %v = %+v, want preferred replica %d at once", name, version, time.Since(began), p, x.want)
				}
			}
			kafkatest.WantFetched(t, kafkatest.Ask[*kmsg.FetchResponse](c, fetchFrom(x.rack, 100)), "0:1")
		})
	}
}

func TestFollowerServesOnlyWhatItCanVouchFor(t *testing.T) {
	for name, x := range map[string]struct {
		change func(*fakenode.Node, *kmsg.FetchRequest, *kmsg.FetchRequestTopicPartition)
		want   string
	}{
		"committed":     {func(*fakenode.Node, *kmsg.FetchRequest, *kmsg.FetchRequestTopicPartition) {}, "0:0<9[6-8]"},
		"at the end":    {func(_ *fakenode.Node, _ *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = 9 }, "0:0<9"},
		"uncommitted":   {func(_ *fakenode.Node, _ *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = 12 }, "0:78"},
		"above the log": {func(_ *fakenode.Node, _ *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = 13 }, "0:6 to B"},
		"below the log": {func(_ *fakenode.Node, _ *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) { p.FetchOffset = -1 }, "0:6 to B"},
		"diverged": {func(_ *fakenode.Node, _ *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) {
			p.LastFetchedEpoch = 4
		}, "0:6 to B"},
		"older epoch": {func(_ *fakenode.Node, _ *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) {
			p.CurrentLeaderEpoch = 2
		}, "0:74"},
		"newer epoch": {func(_ *fakenode.Node, _ *kmsg.FetchRequest, p *kmsg.FetchRequestTopicPartition) {
			p.CurrentLeaderEpoch = 4
		}, "0:75"},
		"no rack":      {func(_ *fakenode.Node, r *kmsg.FetchRequest, _ *kmsg.FetchRequestTopicPartition) { r.Rack = "" }, "0:6"},
		"another rack": {func(_ *fakenode.Node, r *kmsg.FetchRequest, _ *kmsg.FetchRequestTopicPartition) { r.Rack = "c" }, "0:6"},
		"not in the ISR": {func(n *fakenode.Node, _ *kmsg.FetchRequest, _ *kmsg.FetchRequestTopicPartition) {
			n.SetLeader("t", 0, nodeB, 3, nodeB, nodeC)
		}, "0:6 to B"},
		"unfit node": {func(n *fakenode.Node, _ *kmsg.FetchRequest, _ *kmsg.FetchRequestTopicPartition) {
			n.Down = map[int32]bool{fakenode.ID: true}
		}, "0:6 to B"},
		"missed an election": {func(n *fakenode.Node, _ *kmsg.FetchRequest, _ *kmsg.FetchRequestTopicPartition) {
			n.SetLeader("t", 0, nodeC, 4, fakenode.ID, nodeB, nodeC)
		}, "0:6 to C"},
		"corrupt": {func(n *fakenode.Node, _ *kmsg.FetchRequest, _ *kmsg.FetchRequestTopicPartition) {
			n.At("t", 0).ReadErr = partition.ErrCorrupt
		}, "0:56 to B"},
		"cut off": {func(n *fakenode.Node, _ *kmsg.FetchRequest, _ *kmsg.FetchRequestTopicPartition) {
			n.SetLeader("t", 0, -1, 3)
			n.At("t", 0).SetStatus(func(s *partition.Status) { s.Following, s.LastLeader = false, metadata.ReplicaID(nodeB, 1) })
		}, "0:6 to B"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node, req := following(), fetchFrom("a", 6)
				x.change(node, req, &req.Topics[0].Partitions[0])
				_, c := servertest.Connect(t, request.Config{}, node)
				wantFetched(t, kafkatest.Ask[*kmsg.FetchResponse](c, req), x.want)
			})
		})
	}
}

// A long poll waits for the follower to catch up, and a session ends at the leader once the follower
// leaves the ISR, although the replica itself does not change.
func TestFollowerLongPollAndSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := following()
		_, c := servertest.Connect(t, request.Config{}, node)
		var id, epoch int32
		poll := func(req *kmsg.FetchRequest, want string, after time.Duration) {
			t.Helper()
			req.MinBytes, req.MaxWaitMillis, req.SessionID, req.SessionEpoch = 1, 10_000, id, epoch
			began := time.Now()
			resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
			wantFetched(t, resp, strings.TrimSpace(fmt.Sprintf("error 0 session %d %s", resp.SessionID, want)))
			if time.Since(began) != after {
				t.Errorf("response %q came after %v, want %v", want, time.Since(began), after)
			}
			id, epoch = resp.SessionID, epoch+1
		}
		time.AfterFunc(100*time.Millisecond, func() { node.At("t", 0).Append(rawclient.Plain([]byte("a"), []byte("b")).Bytes()) })
		poll(fetchFrom("a", 10), "0:0<11[9-10]", 100*time.Millisecond)
		poll(fetchFrom("a", 11), "", 10*time.Second)
		unchanged := fetchFrom("a", 0)
		unchanged.Topics = nil
		time.AfterFunc(1500*time.Millisecond, func() { node.SetLeader("t", 0, nodeB, 3, nodeB, nodeC) })
		poll(unchanged, "0:6 to B", 2*time.Second)
	})
}

func TestStoppingFollowerSendsConsumerToLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, request.Config{}, following())
		c := h.Client()
		defer c.Close()
		req, stopped := fetchFrom("a", 9), make(chan struct{})
		req.MinBytes, req.MaxWaitMillis = 1, 10_000
		time.AfterFunc(time.Second, func() { h.Stop(); close(stopped) })
		wantFetched(t, kafkatest.Ask[*kmsg.FetchResponse](c, req), "0:6 to B")
		c.Close()
		<-stopped
	})
}
