//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// startLinkedCluster is startCluster with proxies between the nodes, for injecting network faults.
func startLinkedCluster(t *testing.T) *brokerproc.Cluster {
	t.Helper()
	return startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Links: true, Set: []string{noLeaderRebalance}})
}

// produceAndTimeOut sends a batch on a new connection, expects no response, and disconnects.
func produceAndTimeOut(t *testing.T, c *brokerproc.Cluster, node int, topic rawclient.Topic, raw []byte) {
	t.Helper()
	const requestTimeout = 200 * time.Millisecond
	conn, err := rawclient.Dial(c.Addr(node), rawclient.Options{Timeout: requestTimeout})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if a, err := conn.Produce(rawclient.ProduceVersion, topic, 0, raw); err == nil {
		t.Fatalf("produce = code %d offset %d before all replicas have the batch, want no response", a.Code, a.Base)
	}
}

// With min.insync.replicas=3, a slow follower delays the response past the client's timeout, and
// the client retries twice. Without idempotence the record is stored three times. With idempotence
// it is stored once and the retry gets the original offset, even from a new leader after failover.
func TestRetryAfterClientTimeoutIsDeduplicated(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	for _, scenario := range []struct {
		name       string
		idempotent bool
		killed     bool
		copies     int
	}{
		{"without idempotence", false, false, 3},
		{"with idempotence", true, false, 1},
		{"with idempotence and failover", true, true, 1},
	} {
		topic := replicatedTopic(t, c, map[string]string{"min.insync.replicas": "3"})
		p := newClusterProducer(t, c, topic)
		payment := p.next(1)[0]
		if !scenario.idempotent {
			payment = rawclient.Plain(p.log[0]).Bytes()
		}
		leader, slow := leaderOf(t, c, topic), followerOf(t, c, topic)
		if err := c.Node(slow).Pause(); err != nil {
			t.Fatal(err)
		}
		tries := 3
		if scenario.killed {
			tries = 1
		}
		for range tries {
			produceAndTimeOut(t, c, leader, topic, payment)
		}
		awaitEnd(t, c, leader, topic, batch.Offset(scenario.copies)) // committed by a majority
		if scenario.killed {
			if err := c.Node(leader).Kill(); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Node(slow).Resume(); err != nil {
			t.Fatal(err)
		}
		if scenario.killed {
			leaderOf(t, c, topic, leader)
			if err := c.Start(leader); err != nil {
				t.Fatal(err)
			}
		}
		awaitFullISR(t, c, topic)
		if scenario.idempotent {
			p.retry(t, 1)
		}
		want := slices.Repeat(p.log[:1], scenario.copies)
		mustHold(t, dialNode(t, c, leaderOf(t, c, topic)), topic, want)
	}
}

// awaitEnd waits until a node reports the given end offset for partition 0.
func awaitEnd(t *testing.T, c *brokerproc.Cluster, node int, topic rawclient.Topic, end batch.Offset) {
	t.Helper()
	conn := dialNode(t, c, node)
	eventually(t, func() (bool, string) {
		_, got, err := conn.Offsets(topic, 0)
		return err == nil && got == end, fmt.Sprintf("%s: end offset = %d, %v, want %d", topic.Name, got, err, end)
	})
}

// Regression test for clients that hung or failed when their only known node was partitioned
// (confluentinc/confluent-kafka-python issue 1335, Apache Kafka KAFKA-14417). InitProducerId
// returns an ID or COORDINATOR_LOAD_IN_PROGRESS during the partition, and a client that knows only
// this node delivers every record once after the partition heals.
func TestInitProducerIDRespondsOnPartitionedNode(t *testing.T) {
	t.Parallel()
	c := startLinkedCluster(t)
	const soon = 5 * time.Second
	topic := replicatedTopic(t, c, nil)
	isolated := leaderOf(t, c, topic)
	c.Links.Isolate(isolated)
	defer c.Links.Heal(isolated)
	given := make(map[int64]bool)
	for version := range int16(5) {
		for node := range c.Nodes() {
			req := kmsg.NewPtrInitProducerIDRequest()
			req.Version, req.ProducerID, req.ProducerEpoch = version, -1, -1
			began := time.Now()
			a, err := rawclient.Roundtrip[*kmsg.InitProducerIDResponse](dialNode(t, c, node), req)
			took := time.Since(began)
			if took > soon {
				tooSlow(t, "v%d: node %d responded after %v", version, node+1, took)
			}
			switch {
			case err != nil:
				t.Fatal(err)
			case a.ErrorCode == codeCoordinatorLoading && node == isolated:
			case a.ErrorCode != 0 || a.ProducerID < 0 || a.ProducerEpoch != 0 || given[a.ProducerID]:
				t.Errorf("v%d: node %d (partitioned: %v) returned %+v", version, node+1, node == isolated, a)
			}
			given[a.ProducerID] = true
		}
	}
	var lines strings.Builder
	for i := range 100 {
		fmt.Fprintf(&lines, "payment %d\n", i)
	}
	delivered := make(chan struct{})
	go func() {
		defer close(delivered)
		// Use a single batch: librdkafka before 2.3.0 may lose track of sequences after a batch
		// with an unknown outcome.
		runKcatAllowingErrors(t, []byte(lines.String()), "-P", "-E", "-b", c.Addr(isolated), "-t", topic.Name, "-p", "0", "-X", "linger.ms=200",
			"-X", "enable.idempotence=true", "-X", "acks=all", "-X", "request.timeout.ms=1000", "-X", "socket.timeout.ms=1000")
	}()
	leaderOf(t, c, topic, isolated) // wait for failover
	c.Links.Heal(isolated)
	<-delivered
	awaitFullISR(t, c, topic)
	got := runKcat(t, nil, "-C", "-b", c.Addr(isolated), "-t", topic.Name, "-p", "0", "-o", "beginning", "-e", "-q")
	if string(got) != lines.String() {
		t.Errorf("kcat read %d bytes, want the %d bytes produced", len(got), lines.Len())
	}
}

// Regression test for redpanda-data/redpanda issue 9718. Every acks=all batch succeeds while a
// follower is frozen, even with min.insync.replicas=2, and the follower catches up afterward.
func TestFrozenFollowerDoesNotBlockProduce(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const soon = 2 * time.Second // far below replica.lag.time.max.ms
	for _, minInSync := range []string{"1", "2"} {
		topic := replicatedTopic(t, c, map[string]string{"min.insync.replicas": minInSync})
		p := newClusterProducer(t, c, topic)
		conn := dialNode(t, c, leaderOf(t, c, topic))
		p.store(t, conn)
		frozen := followerOf(t, c, topic)
		if err := c.Node(frozen).Pause(); err != nil {
			t.Fatal(err)
		}
		for range 200 {
			began := time.Now()
			p.store(t, conn)
			if took := time.Since(began); took > soon {
				tooSlow(t, "min.insync.replicas=%s: produce took %v with a frozen follower", minInSync, took)
			}
		}
		if err := c.Node(frozen).Resume(); err != nil {
			t.Fatal(err)
		}
		awaitFullISR(t, c, topic)
		p.mustHold(t)
	}
}

// A node that cannot confirm its metadata returns retriable errors for a topic that it does not
// know, not UNKNOWN_TOPIC_OR_PARTITION.
func TestStaleNodeReturnsRetriableErrors(t *testing.T) {
	t.Parallel()
	c := startLinkedCluster(t)
	const stale = 2
	c.Links.Isolate(stale)
	defer c.Links.Heal(stale)
	topic, err := dialNode(t, c, 0).CreateReplicatedTopic("created-during-partition", 1, 3, nil)
	if err != nil {
		t.Fatal(err)
	}
	conn := dialNode(t, c, stale)
	wants := func(what string, err error, code int16) {
		t.Helper()
		if e, ok := errors.AsType[*rawclient.CodeError](err); !ok || e.Code != code {
			t.Errorf("%s: got %v, want code %d", what, err, code)
		}
	}
	_, err = rawtest.FindTopic(conn, topic.Name)
	wants("metadata", err, codeLeaderNotAvailable)
	wants("delete", conn.DeleteTopic(topic.Name), codeTimedOut)
	p := newClusterProducer(t, c, topic)
	resp, err := conn.Produce(rawclient.ProduceVersion, topic, 0, p.next(1)[0])
	if err != nil || resp.Code != codeNotLeader {
		t.Errorf("produce: %+v, %v", resp, err)
	}
	c.Links.Heal(stale)
	awaitFullISR(t, c, topic)
	if found, err := rawtest.FindTopic(conn, topic.Name); err != nil || found != topic {
		t.Errorf("FindTopic after healing = %v, %v", found, err)
	}
}

// A node is frozen while a topic is created, and requests queue up on its connection. On resuming
// it returns correct results or retriable errors. It never reports as unknown a topic that existed
// before the request was sent.
func TestResumedNodeServesNoStaleMetadata(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const frozen, other = 1, 0
	for range 3 {
		before := replicatedTopic(t, c, nil)
		conn := dialNode(t, c, frozen)
		if err := c.Node(frozen).Pause(); err != nil {
			t.Fatal(err)
		}
		created, err := dialNode(t, c, other).CreateReplicatedTopic(freshName(), 1, 3, nil)
		if err != nil {
			t.Fatal(err)
		}
		p := newClusterProducer(t, c, created)
		p.retry(t, len(p.next(1)), frozen) // the topic exists and holds a record
		err = conn.SendAll(kafkatest.Metadata(12, created.Name), kafkatest.Metadata(12, before.Name), p.Last(len(p.log))[0],
			rawclient.FetchRequest(rawclient.FetchVersion, created, 0, 0, 0))
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Node(frozen).Resume(); err != nil {
			t.Fatal(err)
		}
		for _, topic := range []rawclient.Topic{created, before} {
			resp, err := conn.Receive()
			if err != nil {
				t.Fatal(err)
			}
			found := resp.(*kmsg.MetadataResponse).Topics[0]
			if found.ErrorCode != codeLeaderNotAvailable && (found.ErrorCode != codeNone || found.TopicID != topic.ID) {
				t.Errorf("resumed node: metadata of %s = %+v", topic.Name, found)
			}
		}
		if a, err := rawtest.ReceiveProduce(conn); err != nil || a.Code != codeNotLeader && (a.Code != codeNone || a.Base != 0) {
			t.Errorf("resumed node: retry of the batch at offset 0 = %+v, %v", a, err)
		}
		resp, err := conn.Receive()
		if err != nil {
			t.Fatal(err)
		}
		if a, err := rawclient.FetchResultOf(resp); err != nil || a.Code != codeNotLeader && a.Code != codeNone {
			t.Errorf("resumed node: fetch = %+v, %v", a, err)
		}
		awaitFullISR(t, c, created)
		p.mustHold(t)
	}
}

// After a failover, every node learns the new leader, within a second of the first node.
func TestLeaderChangeReachesAllNodes(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const knownWithin = time.Second
	topic := replicatedTopic(t, c, nil)
	var took []time.Duration
	for range 3 {
		old := leaderOf(t, c, topic)
		if err := c.Node(old).Kill(); err != nil {
			t.Fatal(err)
		}
		next := leaderOf(t, c, topic, old)
		began := time.Now()
		for node := range c.Nodes() {
			if node != old {
				eventually(t, func() (bool, string) {
					resp := metadataOf(c, node, topic.Name)
					return resp != nil && nodeOf(c, resp, resp.Topics[0].Partitions[0].Leader) == next, fmt.Sprintf("node %d does not report the new leader", node+1)
				})
			}
		}
		took = append(took, time.Since(began))
		if err := c.Start(old); err != nil {
			t.Fatal(err)
		}
		awaitFullISR(t, c, topic)
	}
	slices.Sort(took)
	t.Logf("leader change propagation times: %v", took)
	if took[1] > knownWithin {
		tooSlow(t, "leader change propagation times = %v, want a median of at most %v", took, knownWithin)
	}
}
