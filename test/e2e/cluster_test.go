package e2e

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	codeLeaderNotAvailable           = 5
	codeCoordinatorLoading           = 14
	codeNotEnoughReplicasAfterAppend = 20
)

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// noLeaderRebalance disables automatic preferred leader election.
const noLeaderRebalance = "auto.leader.rebalance.enable=false"

// startCluster starts three nodes whose leaders change only when the test causes it.
func startCluster(t *testing.T) *brokerproc.Cluster {
	t.Helper()
	return startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance}})
}

// startClusterWith starts a cluster and waits for its nodes. When the test ends, every node must
// exit with 0 on SIGTERM.
func startClusterWith(t *testing.T, cfg brokerproc.ClusterConfig) *brokerproc.Cluster {
	t.Helper()
	c := launchCluster(t, cfg)
	awaitNodes(t, c)
	return c
}

// launchCluster is startClusterWith, but does not wait for the nodes.
func launchCluster(t *testing.T, cfg brokerproc.ClusterConfig) *brokerproc.Cluster {
	t.Helper()
	cfg.Binary, cfg.Dir, cfg.Set = cmp.Or(cfg.Binary, oncemq(t)), t.TempDir(), withSmallReserve(cfg.Set)
	c, err := brokerproc.StartCluster(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		if !t.Failed() && !allExited(c) {
			if err := c.Terminate(ctx); err != nil {
				t.Error(err)
			}
		}
		if t.Failed() {
			for i := range c.Nodes() {
				t.Logf("last output of node %d:\n%s", i+1, lastLines(c.Node(i).Output(), 20))
			}
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// allExited reports whether the test has stopped all nodes itself.
func allExited(c *brokerproc.Cluster) bool {
	for i := range c.Nodes() {
		if !c.Node(i).Exited() {
			return false
		}
	}
	return true
}

// awaitNodes waits until every node is ready and sees all others; readiness alone needs only a
// majority.
func awaitNodes(t *testing.T, c *brokerproc.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if _, err := c.AwaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	for node := range c.Nodes() {
		conn := dial(t, c.Node(node))
		eventually(t, func() (bool, string) {
			resp, err := rawclient.Roundtrip[*kmsg.DescribeClusterResponse](conn, kmsg.NewPtrDescribeClusterRequest())
			return err == nil && len(resp.Brokers) == c.Nodes(), fmt.Sprintf("node %d does not see all nodes", node+1)
		})
	}
}

func dialNode(t *testing.T, c *brokerproc.Cluster, node int) *rawclient.Client {
	t.Helper()
	return dial(t, c.Node(node))
}

// metadataOf returns a node's metadata for a topic, or nil if the node does not respond within a
// second.
func metadataOf(c *brokerproc.Cluster, node int, topic string) *kmsg.MetadataResponse {
	conn, err := rawclient.Dial(c.Addr(node), rawclient.Options{Timeout: time.Second})
	if err != nil {
		return nil
	}
	defer conn.Close()
	resp, err := conn.Metadata(topic)
	if err != nil || len(resp.Topics) != 1 {
		return nil
	}
	return resp
}

// nodeOf maps a broker ID in a metadata response to a node index, or -1.
func nodeOf(c *brokerproc.Cluster, resp *kmsg.MetadataResponse, id int32) int {
	for _, b := range resp.Brokers {
		if b.NodeID == id {
			return slices.Index(c.Addrs(), net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))))
		}
	}
	return -1
}

// leaderOf waits until partition 0 has a leader that is not in down, and returns it. It does not
// query the nodes in down.
func leaderOf(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, down ...int) (leader int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		for node := range c.Nodes() {
			if slices.Contains(down, node) {
				continue
			}
			resp := metadataOf(c, node, topic.Name)
			if resp == nil || len(resp.Topics[0].Partitions) == 0 {
				continue
			}
			leader = nodeOf(c, resp, resp.Topics[0].Partitions[0].Leader)
			if leader >= 0 && !slices.Contains(down, leader) {
				return true, ""
			}
		}
		return false, topic.Name + " has no leader"
	})
	return leader
}

// awaitFullISR waits until all nodes agree on a topic's metadata and all replicas are in the ISR.
func awaitFullISR(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic) {
	t.Helper()
	awaitNodes(t, c)
	eventually(t, func() (bool, string) {
		var first *kmsg.MetadataResponse
		for node := range c.Nodes() {
			resp := metadataOf(c, node, topic.Name)
			if resp == nil {
				return false, fmt.Sprintf("node %d does not respond", node+1)
			}
			if first == nil {
				first = resp
			}
			if wrong := metadataDiff(first, resp); wrong != "" {
				return false, fmt.Sprintf("nodes 1 and %d disagree: %s", node+1, wrong)
			}
			for _, p := range resp.Topics[0].Partitions {
				if p.Leader < 0 || len(p.ISR) != len(p.Replicas) {
					return false, fmt.Sprintf("%+v has no leader or is under-replicated", p)
				}
			}
		}
		return true, ""
	})
}

// metadataDiff describes the first difference between two responses, ignoring order, or returns "".
func metadataDiff(a, b *kmsg.MetadataResponse) string {
	brokers := func(m *kmsg.MetadataResponse) []kmsg.MetadataResponseBroker {
		return slices.SortedFunc(slices.Values(m.Brokers), func(x, y kmsg.MetadataResponseBroker) int { return int(x.NodeID - y.NodeID) })
	}
	partitions := func(m *kmsg.MetadataResponse) []kmsg.MetadataResponseTopicPartition {
		all := slices.SortedFunc(slices.Values(m.Topics[0].Partitions),
			func(x, y kmsg.MetadataResponseTopicPartition) int { return int(x.Partition - y.Partition) })
		for i := range all {
			slices.Sort(all[i].ISR)
		}
		return all
	}
	switch {
	case *a.ClusterID != *b.ClusterID:
		return fmt.Sprintf("cluster %s vs. %s", *a.ClusterID, *b.ClusterID)
	case !reflect.DeepEqual(brokers(a), brokers(b)):
		return fmt.Sprintf("brokers %+v vs. %+v", brokers(a), brokers(b))
	case a.Topics[0].ErrorCode != b.Topics[0].ErrorCode, a.Topics[0].TopicID != b.Topics[0].TopicID:
		return fmt.Sprintf("topic %x with code %d vs. topic %x with code %d",
			a.Topics[0].TopicID, a.Topics[0].ErrorCode, b.Topics[0].TopicID, b.Topics[0].ErrorCode)
	case !reflect.DeepEqual(partitions(a), partitions(b)):
		return fmt.Sprintf("partitions %+v vs. %+v", partitions(a), partitions(b))
	}
	return ""
}

// replicatedTopic creates a topic with one partition and three replicas, and waits for a full ISR.
func replicatedTopic(t *testing.T, c *brokerproc.Cluster, settings map[string]string) rawclient.Topic {
	t.Helper()
	topic, err := dialNode(t, c, int(topics.Load())%c.Nodes()).CreateReplicatedTopic(freshName(), 1, 3, settings)
	if err != nil {
		t.Fatal(err)
	}
	awaitFullISR(t, c, topic)
	return topic
}

// clusterProducer is the only producer of its partition, so batch n belongs at offset n.
type clusterProducer struct {
	*rawproducer.Serial
	c   *brokerproc.Cluster
	log [][]byte // record values
}

func newClusterProducer(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic) *clusterProducer {
	t.Helper()
	return &clusterProducer{Serial: newSerial(t, dialNode(t, c, 0), topic), c: c}
}

// next builds the next count batches.
func (p *clusterProducer) next(count int) (raw [][]byte) {
	for range count {
		n := p.Next()
		raw, p.log = append(raw, p.Batch(n)), append(p.log, p.Value(n))
	}
	return raw
}

// retry pipelines the last n batches to the current leader until all succeed at their offsets. Only
// retriable errors are allowed, or OUT_OF_ORDER_SEQUENCE_NUMBER after a failed batch.
func (p *clusterProducer) retry(t *testing.T, n int, down ...int) {
	t.Helper()
	first := len(p.log) - n
	eventually(t, func() (bool, string) {
		conn, err := rawclient.Dial(p.c.Addr(leaderOf(t, p.c, p.Topic, down...)), rawclient.Options{Timeout: 5 * time.Second})
		if err != nil {
			return false, err.Error()
		}
		defer conn.Close()
		if err := conn.SendAll(p.Last(n)...); err != nil {
			return false, err.Error()
		}
		failed := false
		for i := range n {
			a, err := rawtest.ReceiveProduce(conn)
			if err != nil {
				return false, err.Error()
			}
			switch {
			case a.Code == 0 && a.Base != batch.Offset(first+i):
				t.Fatalf("batch %d: offset = %d", first+i, a.Base)
			case a.Code == 0:
			case a.Code == codeOutOfOrder && failed, slices.Contains(retriableCodes, a.Code):
				failed = true
			default:
				t.Fatalf("batch %d: unexpected code %d (%s)", first+i, a.Code, a.Text)
			}
		}
		return !failed, "batches keep getting retriable errors"
	})
}

// retriableCodes are the errors that a valid batch may get and that clients retry.
var retriableCodes = []int16{codeNotLeader, codeTimedOut, codeNotEnoughReplicas, codeNotEnoughReplicasAfterAppend}

// store sends a new batch to the leader, which must store it on the first attempt.
func (p *clusterProducer) store(t *testing.T, conn *rawclient.Client) {
	t.Helper()
	raw := p.next(1)[0]
	mustStore(t, conn, p.Topic, raw, batch.Offset(len(p.log)-1))
}

// mustHold checks that the leader serves every sent record once, in order.
func (p *clusterProducer) mustHold(t *testing.T) {
	t.Helper()
	mustHold(t, dialNode(t, p.c, leaderOf(t, p.c, p.Topic)), p.Topic, p.log)
}

// A topic created through any node appears on all nodes with the same leaders, and franz-go can
// produce and consume with any node as its seed.
func TestAnyNodeServesClients(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const knownWithin = 5 * time.Second // the guarantee is one second on an idle machine
	for node := range c.Nodes() {
		topic, err := dialNode(t, c, node).CreateReplicatedTopic(freshName(), 4, 3, nil)
		if err != nil {
			t.Fatalf("create topic on node %d: %v", node+1, err)
		}
		created := time.Now()
		awaitFullISR(t, c, topic)
		if took := time.Since(created); took > knownWithin {
			tooSlow(t, "topic created on node %d propagated in %v, want at most %v", node+1, took, knownWithin)
		}
	}
	value := func(i int) []byte { return fmt.Appendf(nil, "order %d", i) }
	for node := range c.Nodes() {
		topic := replicatedTopic(t, c, nil)
		client := newFranz(t, c.Node(node), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		franzProduce(t, client, topic.Name, 1000, value)
		franzConsume(t, c.Node((node+1)%c.Nodes()), topic.Name, 1000, value)
	}
}

// leaderAndTerm returns the leader and leader epoch of partition 0, as reported by a node.
func leaderAndTerm(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, node int) (leader int, term int32) {
	t.Helper()
	var p kmsg.MetadataResponseTopicPartition
	eventually(t, func() (bool, string) {
		resp := metadataOf(c, node, topic.Name)
		if resp == nil {
			return false, "no metadata"
		}
		p = resp.Topics[0].Partitions[0]
		leader = nodeOf(c, resp, p.Leader)
		return leader >= 0, "no leader"
	})
	return leader, p.LeaderEpoch
}
