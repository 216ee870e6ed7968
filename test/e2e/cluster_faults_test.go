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
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// followerOf returns a node that does not lead partition 0 and is not in others.
func followerOf(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, others ...int) int {
	t.Helper()
	leader := leaderOf(t, c, topic)
	for node := range c.Nodes() {
		if node != leader && !slices.Contains(others, node) {
			return node
		}
	}
	t.Fatal("no eligible follower")
	return -1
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
func TestRetryAfterClientTimeoutIsDeduplicated(t *testing.T, c *brokerproc.Cluster) {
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

// Regression test for duplicates after a leader change (AutoMQ/automq issue 437). With five batches
// in flight, the leader is killed, transfers leadership or is stopped after the second response.
// Retried on the new leader, all five succeed, keep their offsets and are stored once.
func TestPipelineRetriedAfterFailoverIsStoredOnce(t *testing.T, c *brokerproc.Cluster) {
	topic := replicatedTopic(t, c, nil)
	p := newClusterProducer(t, c, topic)
	for round, change := range []func(leader int){
		func(leader int) {
			if err := c.Node(leader).Kill(); err != nil {
				t.Fatal(err)
			}
			p.retry(t, 5, leader)
			if err := c.Start(leader); err != nil {
				t.Fatal(err)
			}
		},
		func(leader int) {
			elected := dialNode(t, c, followerOf(t, c, topic)).ElectPreferredLeader(topic, 0)
			if elected != nil {
				t.Fatal(elected)
			}
			if next := leaderOf(t, c, topic, leader); next == leader {
				t.Fatal("leadership did not move to the preferred leader")
			}
		},
		func(leader int) {
			terminate(t, c.Node(leader))
			p.retry(t, 5, leader)
			if err := c.Start(leader); err != nil {
				t.Fatal(err)
			}
		},
	} {
		leader := leaderOf(t, c, topic)
		conn := dialNode(t, c, leader)
		if err := conn.SendAll(p.requests(p.next(5))...); err != nil {
			t.Fatal(err)
		}
		for i := range 2 {
			a, err := conn.ReceiveProduce()
			if err != nil || a.Code != 0 || a.Base != batch.Offset(5*round+i) {
				t.Fatalf("batch %d = code %d offset %d, %v", 5*round+i, a.Code, a.Base, err)
			}
		}
		change(leader)
		p.retry(t, 5)
		p.retry(t, 5)
		awaitFullISR(t, c, topic)
		p.mustHold(t)
	}
}

// Regression test for clients that hung or failed when their only known node was partitioned
// (confluentinc/confluent-kafka-python issue 1335, Apache Kafka KAFKA-14417). InitProducerId
// returns an ID or COORDINATOR_LOAD_IN_PROGRESS during the partition, and a client that knows only
// this node delivers every record once after the partition heals.
func TestInitProducerIDRespondsOnPartitionedNode(t *testing.T, c *brokerproc.Cluster) {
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
			switch {
			case err != nil:
				t.Fatal(err)
			case took > soon:
				t.Errorf("v%d: node %d responded after %v", version, node+1, took)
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
func TestFrozenFollowerDoesNotBlockProduce(t *testing.T, c *brokerproc.Cluster) {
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
				t.Errorf("min.insync.replicas=%s: produce took %v with a frozen follower", minInSync, took)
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
func TestStaleNodeReturnsRetriableErrors(t *testing.T, c *brokerproc.Cluster) {
	const behind = 2
	c.Links.Isolate(behind)
	defer c.Links.Heal(behind)
	topic, err := dialNode(t, c, 0).CreateReplicatedTopic("made-while-one-was-away", 1, 3, nil)
	if err != nil {
		t.Fatal(err)
	}
	conn := dialNode(t, c, behind)
	wants := func(what string, err error, code int16) {
		t.Helper()
		if e, ok := errors.AsType[*rawclient.CodeError](err); !ok || e.Code != code {
			t.Errorf("%s: got %v, want code %d", what, err, code)
		}
	}
	_, err = conn.FindTopic(topic.Name)
	wants("metadata", err, codeLeaderNotAvailable)
	wants("delete", conn.DeleteTopic(topic.Name), codeTimedOut)
	p := newClusterProducer(t, c, topic)
	resp, err := conn.Produce(rawclient.ProduceVersion, topic, 0, p.next(1)[0])
	if err != nil || resp.Code != codeNotLeader {
		t.Errorf("produce: %+v, %v", resp, err)
	}
	c.Links.Heal(behind)
	awaitFullISR(t, c, topic)
	if found, err := conn.FindTopic(topic.Name); err != nil || found != topic {
		t.Errorf("FindTopic after healing = %v, %v", found, err)
	}
}
