//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A learner in the consumer's rack has the requested record and hears from its leader. It serves
// consumers only after its promotion, and the leader sends it none before.
func TestLearnerServesNoConsumer(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance}})
	terminate(t, c.Node(nearNode))
	noError(t, c.StartWith(nearNode, func(cfg *brokerproc.Config) { cfg.Rack = "near" }))
	awaitNodes(t, c)
	client := newFranz(t, c.Node(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
	admin := kadm.NewClient(client)
	topic := replicatedTopic(t, c, nil)
	moveTo := func(nodes ...int32) {
		t.Helper()
		var move kadm.AlterPartitionAssignmentsReq
		move.Assign(topic.Name, 0, nodes)
		moved, err := admin.AlterPartitionAssignments(t.Context(), move)
		noError(t, errors.Join(err, moved.Error()))
	}
	setRate := func(rate int) {
		t.Helper()
		altered, err := admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: "replica.catchup.rate", Value: new(strconv.Itoa(rate))}})
		noError(t, err)
		noError(t, altered[0].Err)
	}
	fetchAt := func(node int) kmsg.FetchResponseTopicPartition {
		t.Helper()
		req := rawclient.FetchRequest(12, topic, 0, 0, 0)
		req.Rack = "near"
		conn := dialNode(t, c, node)
		defer conn.Close()
		resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](conn, req)
		noError(t, err)
		return resp.Topics[0].Partitions[0]
	}
	setRate(1024)
	moveTo(1, 2)
	eventually(t, func() (bool, string) {
		resp := metadataOf(c, nearNode, topic.Name)
		return resp != nil && len(resp.Topics[0].Partitions[0].Replicas) == 2, "the partition is still on three nodes"
	})
	produceMarked(t, c.Node(0), topic.Name, 2)
	for range 4 { // each takes the learner minutes
		noError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic.Name, Value: make([]byte, 500_000)}).FirstErr())
	}

	moveTo(1, 2, nearNode+1)
	awaitMarked(t, c.Config(nearNode).Data, 1)
	if p := fetchAt(nearNode); p.ErrorCode != kerr.NotLeaderForPartition.Code || len(p.RecordBatches) > 0 {
		t.Errorf("learner: code %d and %d bytes, want NOT_LEADER_OR_FOLLOWER", p.ErrorCode, len(p.RecordBatches))
	}
	eventually(t, func() (bool, string) {
		p := fetchAt(leaderOf(t, c, topic))
		if p.PreferredReadReplica == nearNode+1 {
			t.Fatal("the leader sends the consumer to the learner")
		}
		return len(p.RecordBatches) > 0, fmt.Sprint("the leader responds with code ", p.ErrorCode)
	})

	setRate(100 << 20)
	eventually(t, func() (bool, string) {
		p := fetchAt(nearNode)
		return len(p.RecordBatches) > 0, fmt.Sprint("the promoted replica responds with code ", p.ErrorCode)
	})
}
