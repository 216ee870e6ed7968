package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

const codeNone = 0

// A topic created or deleted through one node becomes visible on all nodes, and no node reports an
// acknowledged topic as unknown. The one-second propagation limit assumes idle machines, so it
// applies to the median.
func TestTopicChangesReachAllNodes(t *testing.T, c *brokerproc.Cluster) {
	const (
		changes     = 12
		knownWithin = time.Second
	)
	var created, deleted []time.Duration
	for i := range changes {
		through := i % c.Nodes()
		name := freshName()
		topic, err := dialNode(t, c, through).CreateReplicatedTopic(name, 3, 3, nil)
		if err != nil {
			t.Fatal(err)
		}
		created = append(created, awaitMetadata(t, c, fmt.Sprintf("%s, created at node %d", name, through+1), name, func(a *kmsg.MetadataResponse) bool {
			found := a.Topics[0]
			switch {
			case found.ErrorCode == codeUnknownTopic:
				t.Errorf("%s was created, but a node reports it as unknown", name)
			case found.ErrorCode == codeNone && found.TopicID != topic.ID:
				t.Errorf("%s has ID %x, but a node reports %x", name, topic.ID, found.TopicID)
			}
			led := func(p kmsg.MetadataResponseTopicPartition) bool { return p.ErrorCode == codeNone && p.Leader >= 0 }
			return found.ErrorCode == codeNone && len(found.Partitions) == 3 && !slices.ContainsFunc(found.Partitions,
				func(p kmsg.MetadataResponseTopicPartition) bool { return !led(p) })
		}))
		if err := dialNode(t, c, (through+1)%c.Nodes()).DeleteTopic(name); err != nil {
			t.Fatal(err)
		}
		deleted = append(deleted, awaitMetadata(t, c, name+", deleted", name, func(a *kmsg.MetadataResponse) bool {
			return a.Topics[0].ErrorCode == codeUnknownTopic
		}))
	}
	for what, all := range map[string][]time.Duration{"created": created, "deleted": deleted} {
		slices.Sort(all)
		t.Logf("topic %s: propagation times %v", what, all)
		if median := all[len(all)/2]; median > knownWithin {
			t.Errorf("topic %s: median propagation time = %v of %v, want at most %v", what, median, all, knownWithin)
		}
	}
}

// awaitMetadata polls every node until its metadata for a topic satisfies wanted, and returns the
// elapsed time.
func awaitMetadata(t *testing.T, c *brokerproc.Cluster, what, name string, wanted func(*kmsg.MetadataResponse) bool) time.Duration {
	t.Helper()
	began := time.Now()
	for node := range c.Nodes() {
		conn := dialNode(t, c, node)
		eventually(t, func() (bool, string) {
			a, err := conn.Metadata(name)
			if err != nil || len(a.Topics) != 1 {
				t.Fatalf("node %d: %+v, %v", node+1, a, err)
			}
			return wanted(a), fmt.Sprintf("node %d: metadata of %s = %+v", node+1, what, a.Topics[0])
		})
	}
	return time.Since(began)
}

// A node is frozen while a topic is created, and requests queue up on its connection. On resuming
// it returns correct results or retriable errors. It never reports as unknown a topic that existed
// before the request was sent.
func TestResumedNodeServesNoStaleMetadata(t *testing.T, c *brokerproc.Cluster) {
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
		err = conn.SendAll(metadataRequest(created.Name), metadataRequest(before.Name), p.requests(p.sent)[0],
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
		if a, err := conn.ReceiveProduce(); err != nil || a.Code != codeNotLeader && (a.Code != codeNone || a.Base != 0) {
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

func metadataRequest(topic string) kmsg.Request {
	req := kmsg.NewPtrMetadataRequest()
	req.Version, req.AllowAutoTopicCreation = 12, false
	t := kmsg.NewMetadataRequestTopic()
	t.Topic = &topic
	req.Topics = append(req.Topics, t)
	return req
}

// After a failover, every node learns the new leader, within a second of the first node.
func TestLeaderChangeReachesAllNodes(t *testing.T, c *brokerproc.Cluster) {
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
		t.Errorf("leader change propagation times = %v, want a median of at most %v", took, knownWithin)
	}
}

// "topic describe" sees a topic right after "topic create", whichever nodes they use.
func TestDescribeAfterCreate(t *testing.T) {
	c := startCluster(t, 3)
	for i := range c.Nodes() {
		name := freshName()
		if code, out := runToEnd(t, "topic", "create", name, "-b", c.Addr(i)); code != 0 {
			t.Fatalf("create: code %d\n%s", code, out)
		}
		for j := range c.Nodes() {
			if code, out := runToEnd(t, "topic", "describe", name, "-b", c.Addr(j)); code != 0 || strings.Contains(out, "none") {
				t.Errorf("created through node %d, described through %d: code %d\n%s", i, j, code, out)
			}
		}
	}
}
