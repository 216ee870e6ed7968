package api_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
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
