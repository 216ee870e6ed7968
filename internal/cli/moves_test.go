package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
)

// A moving partition lists its old and its new replicas, but has neither a higher replication factor
// nor too few replicas in sync.
func TestReplicationFactorDuringMove(t *testing.T) {
	node := adminNode(t, adminapi.NodeActive)
	node.Mu.Lock()
	topic := node.PlaceTopic("moving", [][]int32{{fakenode.ID, 8, 9}}, nil)
	node.Mu.Unlock()
	node.SetLeader("moving", 0, fakenode.ID, 1, fakenode.ID, 8, 9)
	err := node.Reassign(t.Context(), []metadata.Move{{PartitionID: metadata.PartitionID{Topic: topic.ID}, Nodes: []int32{fakenode.ID, 8, 10}}})
	if err != nil {
		t.Fatal(err)
	}
	address, _ := serveAdmin(t, node)
	o := DescribeTopicsOptions{Brokers: Brokers{Addresses: []string{address}}, Names: []string{"moving"}, JSON: true}
	env, stdout, _ := adminEnv("")
	if err := DescribeTopics(t.Context(), env, o); err != nil {
		t.Fatal(err)
	}
	var got adminclient.Topic
	if err := json.Unmarshal(stdout.Bytes(), &got); err != nil || got.ReplicationFactor != 3 || len(got.Partitions[0].Replicas) != 4 {
		t.Errorf("output %s, %v; want replication factor 3 and four replicas", stdout, err)
	}
	stdout.Reset()
	o.UnderReplicated = true
	if err := DescribeTopics(t.Context(), env, o); err != nil || stdout.Len() > 0 {
		t.Errorf("under-replicated partitions: %s, %v; want none", stdout, err)
	}
	env, _, stderr := adminEnv("")
	alter := AlterTopicOptions{Brokers: o.Brokers, Topic: "moving", Partitions: BrokerDefault, Set: map[string]string{minInSync: "4"}, DryRun: true}
	if err := AlterTopic(t.Context(), env, alter); err != nil || !strings.Contains(stderr.text.String(), "exceeds the replication factor 3") {
		t.Errorf("alter: %v, stderr %q; want a warning about min.insync.replicas", err, stderr.text.String())
	}
}
