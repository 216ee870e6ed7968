//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// topicOn creates a topic through a node, with its only replica on that node.
func topicOn(t *testing.T, c *brokerproc.Cluster, node int, name string) rawclient.Topic {
	t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version, req.TimeoutMillis = 7, int32(waitTimeout.Milliseconds())
	req.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: name, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{int32(node) + 1}}},
	}}
	response, err := rawclient.Roundtrip[*kmsg.CreateTopicsResponse](dialNode(t, c, node), req)
	if err != nil || response.Topics[0].ErrorCode != 0 {
		t.Fatalf("create %s on node %d: %+v, %v", name, node+1, response, err)
	}
	return rawclient.Topic{Name: name, ID: response.Topics[0].TopicID}
}

// awaitStatus waits until an HTTP path returns the wanted status.
func awaitStatus(t *testing.T, b *brokerproc.Broker, path string, want int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		status, err := b.Probe(t.Context(), path)
		return status == want, fmt.Sprintf("%s: %d, %v; want %d", path, status, err, want)
	})
}

// awaitConnected waits until a node has logged a connection to a peer, and no later loss of it.
func awaitConnected(t *testing.T, c *brokerproc.Cluster, node, peer int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		log := c.Node(node).Output()
		connected := strings.LastIndex(log, fmt.Sprintf(`"connected to peer" peer=%d `, peer+1))
		lost := strings.LastIndex(log, fmt.Sprintf(`all connections lost" peer=%d `, peer+1))
		return connected > lost, fmt.Sprintf("node %d is not connected to node %d", node+1, peer+1)
	})
}

// Two nodes without a link between them both follow the metadata, whichever node leads it. A node
// without any link stops accepting writes before the deletion of its topic is acknowledged.
func TestMetadataAcrossBrokenLinks(t *testing.T) {
	t.Parallel()
	c := startLinkedCluster(t)
	write := func(node int, topic rawclient.Topic) int16 {
		conn := dialNode(t, c, node)
		return produce(t, conn, topic, rawclient.Idempotent(newProducerID(t, conn), 0, 0, []byte("payment")).Bytes()).Code
	}
	for _, link := range [][2]int{{0, 1}, {0, 2}} { // at least one of them is the metadata leader's
		old := topicOn(t, c, link[1], freshName())
		c.Links.Set(link[0], link[1], brokerproc.Condition{Cut: true})
		c.Links.Set(link[1], link[0], brokerproc.Condition{Cut: true})
		if err := dialNode(t, c, link[0]).DeleteTopic(old.Name); err != nil {
			t.Fatal(err)
		}
		if code := write(link[1], old); code == 0 {
			t.Errorf("link %v: a write to the deleted topic was acknowledged", link)
		}
		for _, node := range link {
			if code := write(node, topicOn(t, c, node, freshName())); code != 0 {
				t.Errorf("link %v: write to a new topic on node %d: code %d", link, node+1, code)
			}
			awaitStatus(t, c.Node(node), "/readyz", http.StatusOK)
		}

		// Until these nodes have reconnected, the next cut would leave one of them without any link.
		c.Links.Heal(link[0])
		awaitConnected(t, c, link[0], link[1])
		awaitConnected(t, c, link[1], link[0])
	}

	old := topicOn(t, c, 0, freshName())
	c.Links.Isolate(0)
	eventually(t, func() (bool, string) {
		// the metadata leader may have to change first
		err := dialNode(t, c, 1).DeleteTopic(old.Name)
		return err == nil, fmt.Sprint(err)
	})
	if code := write(0, old); code != codeNotLeader {
		t.Errorf("write on the isolated node: code %d, want %d", code, codeNotLeader)
	}
	awaitStatus(t, c.Node(0), "/readyz", http.StatusServiceUnavailable)
	c.Links.Heal(0)
	awaitStatus(t, c.Node(0), "/readyz", http.StatusOK)
}
