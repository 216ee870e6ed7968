//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func TestOperatorSpreadsAndGathersATopicWithKeys(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3})
	topic := freshName()
	run := func(line string) string {
		t.Helper()
		return mustRun(t, c.Node(0), "", strings.Fields(line)...)
	}
	// Every stage sends the same key to another partition.
	stage := 0
	wantLeaders := func(want int) {
		t.Helper()
		run("cluster status --wait")
		eventually(t, func() (bool, string) {
			var described struct {
				Partitions []struct {
					Leader   int
					Replicas []int
				}
			}
			out := run("topic describe --json " + topic)
			noError(t, json.Unmarshal([]byte(out), &described))
			leaders, lists := map[int]bool{}, map[string]bool{}
			for _, p := range described.Partitions {
				if p.Leader != p.Replicas[0] {
					return false, out
				}
				leaders[p.Leader], lists[fmt.Sprint(p.Replicas)] = true, true
			}
			return len(leaders) == want && len(lists) == want, out
		})
		if out := run("topic describe " + topic); strings.Contains(out, "leaders are on several nodes") != (want > 1) {
			t.Errorf("description with leaders on %d nodes:\n%s", want, out)
		}
		mustRun(t, c.Node(0), "paid\n", "produce", topic, "-p", fmt.Sprint(stage), "-H", "idempotency-key=a")
		stage++
	}

	run("topic create -p 2 --replication-factor 1 --idempotency-keys " + topic)
	run("topic alter --partitions 6 " + topic)
	wantLeaders(1)
	if out := run("topic describe " + topic); strings.Contains(out, "dedup.placement") {
		t.Errorf("the topic has an override that nobody has set:\n%s", out)
	}

	altered := runCLI(t, c.Node(0), nil, "topic", "alter", "--config", "dedup.placement=spread", topic)
	if altered.code != 0 || !strings.Contains(altered.stderr, "oncemq cluster rebalance") {
		t.Errorf("topic alter = %+v, want success and the advice to rebalance", altered)
	}
	run("cluster rebalance")
	wantLeaders(3)

	run("topic alter --config dedup.placement=together " + topic)
	run("cluster rebalance")
	wantLeaders(1)

	run("topic alter --replication-factor 3 " + topic)
	wantLeaders(1)
	if got := run("consume -e -o beginning " + topic); got != "paid\n" {
		t.Errorf("records = %q, want one", got)
	}
}

func TestCreateTopicsReportsTheDefaultPlacement(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 1})
	admin := kadm.NewClient(newFranz(t, c.Node(0)))

	for scope, want := range map[string]string{"partition": "auto", "topic": "together"} {
		topic := freshName()
		configs := map[string]*string{"dedup.by": new("header"), "dedup.scope": new(scope)}

		validated, err := admin.ValidateCreateTopics(t.Context(), 2, 1, configs, topic)
		noError(t, err)
		created, err := admin.CreateTopics(t.Context(), 2, 1, configs, topic)
		noError(t, err)

		for request, response := range map[string]kadm.CreateTopicResponse{"validation": validated[topic], "creation": created[topic]} {
			noError(t, response.Err)
			if placement := response.Configs["dedup.placement"]; placement.MaybeValue() != want {
				t.Errorf("%s with dedup.scope=%s: placement = %q, want %q", request, scope, placement.MaybeValue(), want)
			}
		}
	}
}

// Without leader balancing, only the command can move the leaders.
func TestRebalanceSharesOutAndGathersTopicsWithKeys(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance}})
	client := newFranz(t, c.Node(0))

	create := kmsg.NewPtrCreateTopicsRequest()
	for range 3 {
		topic := kmsg.CreateTopicsRequestTopic{Topic: freshName(), NumPartitions: -1, ReplicationFactor: -1}
		topic.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "dedup.placement", Value: new("together")}}
		topic.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{
			{Partition: 0, Replicas: []int32{1, 2, 3}}, {Partition: 1, Replicas: []int32{2, 1, 3}},
		}
		create.Topics = append(create.Topics, topic)
	}
	created, err := create.RequestWith(t.Context(), client)
	noError(t, err)
	for _, topic := range created.Topics {
		noError(t, kerr.ErrorForCode(topic.ErrorCode))
	}

	// The command has asked this node, and the others may learn of the leaders a moment later.
	mustRun(t, c.Node(0), "", "cluster", "rebalance", "--wait")
	described, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client.SeedBrokers()[0])
	noError(t, err)

	led := map[int32]string{}
	for _, topic := range described.Topics {
		if first, second := topic.Partitions[0].Leader, topic.Partitions[1].Leader; first != second {
			t.Errorf("topic %s has the leaders %d and %d, want one", *topic.Topic, first, second)
		}
		led[topic.Partitions[0].Leader] = *topic.Topic
	}
	if len(led) != 3 {
		t.Errorf("topics by leader = %v, want one for each node", led)
	}
}
