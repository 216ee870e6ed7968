package api_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
)

// createOn creates a topic with one partition for each list of replicas.
func (c *cluster) createOn(t *testing.T, topic string, replicas ...[]int32) {
	t.Helper()
	created := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: -1, ReplicationFactor: -1}
	for i, nodes := range replicas {
		created.ReplicaAssignment = append(created.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(i), Replicas: nodes})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, created)
	resp, err := req.RequestWith(testContext(t), c.client(t))
	if must(t, err); resp.Topics[0].ErrorCode != 0 {
		t.Fatalf("create topic: %+v", resp.Topics[0])
	}
}

// waitForStatsWithoutNode3 waits until the other nodes have counters, and a warning names node 3.
func waitForStatsWithoutNode3(t *testing.T, c *cluster, cause string) {
	t.Helper()
	eventually(t, func() bool {
		var s stats
		c.do(t, "GET", "/v1/stats", "").want(t, 200, &s)
		return len(s.Nodes) == 3 && s.Nodes[0].Time > 0 && s.Nodes[1].Time > 0 && s.Nodes[2].Time == 0 &&
			slices.Equal(s.Warnings, []string{"get the counters of node 3: " + cause})
	})
}

func TestStoppedNodeLeavesPartialResults(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	t.Cleanup(c.close)
	c.createOn(t, "half", []int32{1}, []int32{3})
	c.createOn(t, "whole", []int32{1, 2, 3})
	c.commitOffsets(t, "half", "half", 0, 0)
	// Node 3 coordinates some of these, which the API must not remember.
	for i := range 9 {
		c.commitOffsets(t, fmt.Sprint("whole", i), "whole", 0)
	}
	var list groupList
	c.getWhole(t, "/v1/groups", &list)
	c.kill(t, 3)

	waitForStatsWithoutNode3(t, c, "it is down")
	var s clusterStatus
	eventually(t, func() bool {
		c.do(t, "GET", "/v1/cluster?limit=1", "").want(t, 200, &s)
		return s.Leaderless == 1 && s.UnderReplicated == 4 // with the three of the offsets topic
	})
	if s.Nodes[2].Up || s.Total != 5 || len(s.Partitions) != 1 || s.Partitions[0].Topic != "half" || s.Partitions[0].Leader != nil {
		t.Errorf("status = %s, want node 3 down, and half/1 as the first of 5 partitions", asJSON(t, s))
	}
	if c.do(t, "GET", "/v1/cluster?offset=3", "").want(t, 200, &s); len(s.Partitions) != s.Total-3 {
		t.Errorf("%d of %d partitions after the first 3", len(s.Partitions), s.Total)
	}

	eventually(t, func() bool {
		list = groupList{}
		c.do(t, "GET", "/v1/groups", "").want(t, 200, &list)
		return list.Total == 10 && len(list.Warnings) == 1 && list.Groups[0].Members != nil && list.Groups[1].Lag != nil
	})
	if list.Groups[0].Lag != nil || !strings.Contains(list.Warnings[0], "half/1: no leader") {
		t.Errorf("groups = %s, want no lag for half, and a warning", asJSON(t, list))
	}
	var g groupPage
	if c.do(t, "GET", "/v1/groups/half", "").want(t, 200, &g); g.Lag != nil || g.Partitions[0].End == nil || g.Partitions[1].End != nil {
		t.Errorf("group = %s, want an end offset only for partition 0", asJSON(t, g))
	}
	c.do(t, "POST", "/v1/groups/new/reset", `{"topic":"half","to":"end","execute":true}`).wantError(t, 503, "LEADER_NOT_AVAILABLE")
	c.do(t, "GET", "/v1/groups/new", "").wantError(t, 404, "GROUP_ID_NOT_FOUND")

	for _, path := range []string{"/v1/topics", "/v1/topics/half", "/v1/topics/half/producers", "/v1/topics/half/records"} {
		var result struct{ Warnings []string }
		if c.do(t, "GET", path, "").want(t, 200, &result); result.Warnings == nil {
			t.Errorf("%s has no warning", path)
		}
	}
	checkRankingWithoutNode3(t, c)
}

// frozenConn swallows requests while frozen is set, and then calls swallowed.
type frozenConn struct {
	net.Conn
	frozen    *atomic.Bool
	swallowed func()
}

func (c frozenConn) Write(p []byte) (int, error) {
	if !c.frozen.Load() {
		return c.Conn.Write(p)
	}
	c.swallowed()
	return len(p), nil
}

// withFreezable returns another API, to which a node stops responding while frozen is set. stuck is
// closed at the first request that gets no response.
func withFreezable(t *testing.T, node int32) (c *cluster, frozen *atomic.Bool, stuck chan struct{}) {
	base, frozen, stuck := shared(t), new(atomic.Bool), make(chan struct{})
	swallowed := sync.OnceFunc(func() { close(stuck) })
	return base.withDial(t, func(ctx context.Context, caller *request.Session, address string) (net.Conn, error) {
		conn, err := base.nodes[0].Dial(ctx, caller, address)
		if err == nil && address == request.NodeAddress(node) {
			conn = frozenConn{conn, frozen, swallowed}
		}
		return conn, err
	}), frozen, stuck
}

func TestFrozenNodeLeavesPartialStats(t *testing.T) {
	t.Parallel()
	c, frozen, _ := withFreezable(t, 3)
	totals(t, c)
	frozen.Store(true)
	waitForStatsWithoutNode3(t, c, "request timed out")
	frozen.Store(false)
	totals(t, c)
}

func TestRequestForAnyNodeSkipsOneWhoseDialTimesOut(t *testing.T) {
	t.Parallel()
	checkNode3IsSkipped(t, func() (net.Conn, error) {
		return nil, fmt.Errorf("node 3: %w", context.DeadlineExceeded)
	})
}

func TestRequestForAnyNodeSkipsOneThatClosesConnections(t *testing.T) {
	t.Parallel()
	checkNode3IsSkipped(t, func() (net.Conn, error) {
		client, node := net.Pipe()
		go func() {
			defer node.Close()
			_, _ = node.Read(make([]byte, 4096))
		}()
		return client, nil
	})
}

// checkNode3IsSkipped sends requests until one has tried node 3. franz-go sends Metadata and
// FindCoordinator requests to the nodes in turn.
func checkNode3IsSkipped(t *testing.T, dialNode3 func() (net.Conn, error)) {
	base := shared(t)
	var tried atomic.Bool
	dial := func(ctx context.Context, caller *request.Session, address string) (net.Conn, error) {
		if address != request.NodeAddress(3) {
			return base.nodes[0].Dial(ctx, caller, address)
		}
		tried.Store(true)
		return dialNode3()
	}
	caller := request.NewHTTPSession(security.Anonymous, netip.MustParseAddr("127.0.0.1"))
	client, err := api.NewClient(api.Config{Dial: dial, Seed: request.NodeAddress(1)}, caller)
	must(t, err)
	defer client.Close()
	eventually(t, func() bool {
		_, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(testContext(t), client)
		must(t, err)
		return tried.Load()
	})
}

func TestStuckRequestBlocksNoOtherAndEndsAtClose(t *testing.T) {
	t.Parallel()
	c, frozen, stuck := withFreezable(t, 1)
	frozen.Store(true)
	ended := make(chan response, 1)
	go func() { ended <- c.do(t, "GET", "/v1/cluster", "") }()
	<-stuck
	frozen.Store(false)
	c.do(t, "GET", "/v1/cluster", "").want(t, 200, nil) // on the same connection, it would wait forever
	c.api.Close()
	if r := <-ended; r.status != 503 && r.status != 504 {
		t.Errorf("the stuck request ended with status %d: %s", r.status, r.body)
	}
	c.do(t, "GET", "/v1/session", "").wantError(t, 503, "BROKER_NOT_AVAILABLE")
}
