package admin_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// runOnFourNodes serves nodes 7 to 10, with the topic of fakenode.ThreeNodes.
func runOnFourNodes(t *testing.T, f func(*testing.T, *fakenode.Node, *kafkatest.Client)) {
	node := fakenode.ThreeNodes()
	node.AddBroker(10, "")
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) { f(t, node, c) })
}

type move = kmsg.AlterPartitionAssignmentsRequestTopicPartition

// reassign moves partitions of topic "t", and returns their error codes and messages.
func reassign(c *kafkatest.Client, factorMayChange bool, moves ...move) (codes []int16, messages string) {
	req := &kmsg.AlterPartitionAssignmentsRequest{Version: 1, AllowReplicationFactorChange: factorMayChange,
		Topics: []kmsg.AlterPartitionAssignmentsRequestTopic{{Topic: "t", Partitions: moves}}}
	for _, p := range kafkatest.Ask[*kmsg.AlterPartitionAssignmentsResponse](c, req).Topics[0].Partitions {
		if codes = append(codes, p.ErrorCode); p.ErrorMessage != nil {
			messages += *p.ErrorMessage + "\n"
		}
	}
	return codes, messages
}

func wantMoving(t *testing.T, c *kafkatest.Client, want string, topics ...kmsg.ListPartitionReassignmentsRequestTopic) {
	t.Helper()
	var rows []string
	for _, topic := range kafkatest.Ask[*kmsg.ListPartitionReassignmentsResponse](c, &kmsg.ListPartitionReassignmentsRequest{Topics: topics}).Topics {
		for _, p := range topic.Partitions {
			rows = append(rows, fmt.Sprintf("%s/%d %v +%v -%v", topic.Topic, p.Partition, p.Replicas, p.AddingReplicas, p.RemovingReplicas))
		}
	}
	if got := strings.Join(rows, "; "); got != want {
		t.Errorf("reassignments = %q, want %q", got, want)
	}
}

func placement(node *fakenode.Node, partition int32) (metadata.PartitionID, metadata.Placement) {
	id := metadata.PartitionID{Topic: kafkatest.TopicID("t"), Partition: partition}
	p, _ := node.Topics().Placement(id)
	return id, p
}

// settle reports that a partition has its wanted replicas.
func settle(node *fakenode.Node, partition int32) {
	id, p := placement(node, partition)
	node.Mu.Lock()
	defer node.Mu.Unlock()
	node.Apply(&metadata.ReportMembers{Reports: []metadata.Report{{PartitionID: id, Revision: p.Revision, Index: p.Index + 1, Voters: p.Wanted}}})
}

func TestReassignmentIsListedUntilItEndsOrIsCanceled(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, node *fakenode.Node, c *kafkatest.Client) {
		codes, _ := reassign(c, true, move{Partition: 0, Replicas: []int32{10, 8, 9}}, move{Partition: 1, Replicas: []int32{8, 9}},
			move{Partition: 2, Replicas: []int32{7, 8, 9}})
		if _, p := placement(node, 0); !slices.Equal(codes, []int16{0, 0, 0}) || !p.Pinned {
			t.Fatalf("codes = %v, pinned = %v; want success and a pinned partition", codes, p.Pinned)
		}
		wantMoving(t, c, "t/0 [10 8 9 7] +[10] -[7]; t/1 [8 9] +[9] -[]")
		wantMoving(t, c, "t/1 [8 9] +[9] -[]", kmsg.ListPartitionReassignmentsRequestTopic{Topic: "t", Partitions: []int32{9, 1, 1, 2}},
			kmsg.ListPartitionReassignmentsRequestTopic{Topic: "missing", Partitions: []int32{0}})
		settle(node, 1)
		if codes, _ := reassign(c, false, move{Partition: 0}, move{Partition: 1}); !slices.Equal(codes, []int16{0, 85}) {
			t.Errorf("cancel: codes = %v, want success and NO_REASSIGNMENT_IN_PROGRESS", codes)
		}
		wantMoving(t, c, "t/0 [7 8 9 10] +[] -[10]")
		settle(node, 0)
		wantMoving(t, c, "")
	})
}

func TestInvalidReassignmentsFailAlone(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, _ *fakenode.Node, c *kafkatest.Client) {
		codes, messages := reassign(c, false,
			move{Partition: 0, Replicas: []int32{7, 8, 99}}, move{Partition: 0, Replicas: []int32{7, 8, 8}}, move{Partition: 0, Replicas: []int32{}},
			move{Partition: 0, Replicas: []int32{7}}, move{Partition: 5, Replicas: []int32{7}}, move{Partition: -1},
			move{Partition: 1, Replicas: []int32{9}}, move{Partition: 1, Replicas: []int32{10}})
		if want := []int16{39, 39, 39, 38, 3, 3, 0, 42}; !slices.Equal(codes, want) || !strings.Contains(messages, "99") {
			t.Errorf("codes = %v, want %v and a message that names node 99:\n%s", codes, want, messages)
		}
		wantMoving(t, c, "t/1 [9 8] +[9] -[8]")
	})
}

func TestConcurrentReassignmentFailsOnlyItsPartition(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, node *fakenode.Node, c *kafkatest.Client) {
		node.BeforeReassign = func() {
			if id, p := placement(node, 1); p.Settled() {
				node.Mu.Lock()
				defer node.Mu.Unlock()
				node.Apply(&metadata.Reassign{Moves: []metadata.Move{{PartitionID: id, Nodes: []int32{7}}}})
			}
		}
		codes, _ := reassign(c, true, move{Partition: 0, Replicas: []int32{7, 8}}, move{Partition: 1, Replicas: []int32{9}})
		if !slices.Equal(codes, []int16{0, 60}) {
			t.Errorf("codes = %v, want success and REASSIGNMENT_IN_PROGRESS", codes)
		}
		wantMoving(t, c, "t/0 [7 8 9] +[] -[9]; t/1 [7 8] +[7] -[8]")
	})
}

// An empty list from stale metadata would tell kafka-reassign-partitions that the moves are over.
func TestReassignmentsNeedConfirmedMetadata(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, node *fakenode.Node, c *kafkatest.Client) {
		node.RefreshFunc = func() error { return fmt.Errorf("no majority") }
		codes, _ := reassign(c, true, move{Partition: 1, Replicas: []int32{9}})
		listed := kafkatest.Ask[*kmsg.ListPartitionReassignmentsResponse](c, &kmsg.ListPartitionReassignmentsRequest{})
		if _, p := placement(node, 1); codes[0] != 7 || listed.ErrorCode != 7 || !p.Settled() {
			t.Errorf("codes = %v and %d, placement %+v; want REQUEST_TIMED_OUT and no move", codes, listed.ErrorCode, p)
		}
	})
}

func TestUnregisterBrokerDecommissions(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, node *fakenode.Node, c *kafkatest.Client) {
		for _, x := range []struct {
			node int32
			code int16
		}{{99, 102}, {10, 0}, {10, 0}, {9, 38}} {
			resp := kafkatest.Ask[*kmsg.UnregisterBrokerResponse](c, &kmsg.UnregisterBrokerRequest{BrokerID: x.node})
			if n, _ := node.Topics().Node(x.node); resp.ErrorCode != x.code || (n.State == metadata.NodeDecommissioning) != (x.code == 0) {
				t.Errorf("node %d: code %d, state %q; want code %d", x.node, resp.ErrorCode, n.State, x.code)
			}
		}
	})
}

func TestUpdateFeaturesFinalizes(t *testing.T) {
	node := fakenode.ThreeNodes()
	node.ClusterStatus.Nodes = []adminapi.Node{{ID: 7, VersionMax: new(int16(5))}}
	servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for _, x := range []struct {
			feature            string
			level              int16
			validateOnly       bool
			code, levelAfterIt int16
		}{
			{"metadata.version", 2, false, 95, 5}, {"oncemq.version", 99, false, 95, 5}, {"oncemq.version", 5, false, 0, 5},
			{"oncemq.version", 6, true, 96, 5}, {"oncemq.version", 6, false, 0, 6}, {"oncemq.version", 5, false, 95, 6},
		} {
			resp := kafkatest.Ask[*kmsg.UpdateFeaturesResponse](c, &kmsg.UpdateFeaturesRequest{Version: 1, ValidateOnly: x.validateOnly,
				FeatureUpdates: []kmsg.UpdateFeaturesRequestFeatureUpdate{{Feature: x.feature, MaxVersionLevel: x.level, UpgradeType: 1}}})
			versions := kafkatest.Ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{Version: 4, ClientSoftwareName: "a", ClientSoftwareVersion: "1"})
			if level := versions.FinalizedFeatures[0].MaxVersionLevel; resp.ErrorCode != x.code || level != x.levelAfterIt {
				t.Errorf("%+v: code %d, finalized level %d", x, resp.ErrorCode, level)
			}
		}
	})
}

// Kafka's features can be set only to the levels that they have. A request with any other level
// does not raise the cluster version either.
func TestKafkaFeaturesAreFixed(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.ThreeNodes(), func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		for _, x := range []struct {
			updates              string
			code, clusterVersion int16
		}{
			{"oncemq.version=6 share.version=1", 95, 5}, {"group.version=1 oncemq.version=6", 0, 6},
			{"share.version=2", 0, 6}, {"eligible.leader.replicas.version=0", 0, 6},
			{"share.version=1", 95, 6}, {"group.version=0", 95, 6}, {"group.version=2", 95, 6}, {"group.version=1 group.version=1", 42, 6},
		} {
			req := &kmsg.UpdateFeaturesRequest{Version: 2}
			for update := range strings.FieldsSeq(x.updates) {
				feature, level, _ := strings.Cut(update, "=")
				req.FeatureUpdates = append(req.FeatureUpdates, kmsg.UpdateFeaturesRequestFeatureUpdate{Feature: feature, MaxVersionLevel: int16(level[0] - '0')})
			}
			code, levels := kafkatest.Ask[*kmsg.UpdateFeaturesResponse](c, req).ErrorCode, map[string]int16{}
			versions := kafkatest.Ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{Version: 4, ClientSoftwareName: "a", ClientSoftwareVersion: "1"})
			for _, f := range versions.FinalizedFeatures {
				levels[f.Name] = f.MaxVersionLevel
			}
			if code != x.code || levels["oncemq.version"] != x.clusterVersion || levels["group.version"] != 1 || levels["share.version"] != 2 {
				t.Errorf("%+v: code %d, finalized levels %v", x, code, levels)
			}
		}
	})
}

func TestDescribeQuorum(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, node *fakenode.Node, c *kafkatest.Client) {
		describe := func(topic string) (kmsg.DescribeQuorumResponseTopicPartition, []kmsg.DescribeQuorumResponseNode) {
			resp := kafkatest.Ask[*kmsg.DescribeQuorumResponse](c, &kmsg.DescribeQuorumRequest{Version: 2,
				Topics: []kmsg.DescribeQuorumRequestTopic{{Topic: topic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)}}})
			return resp.Topics[0].Partitions[0], resp.Nodes
		}
		node.ClusterStatus = adminapi.Status{
			Nodes: []adminapi.Node{{ID: 8, PeerAddress: "[::1]:9192"}, {ID: 11, State: adminapi.NodeRemoved}},
			Quorum: adminapi.Quorum{Leader: new(int32(8)), Term: 3, Applied: 40, Members: []adminapi.QuorumMember{
				{Node: 8, Voter: true, Match: new(int64(41)), SilentMillis: new(int64(5)), BehindMillis: new(int64(7))}, {Node: 10},
			}},
		}
		if p, _ := describe("__cluster_metadata"); p.ErrorCode != 6 {
			t.Errorf("unconfirmed leader: code %d, want NOT_LEADER_OR_FOLLOWER", p.ErrorCode)
		}
		node.ClusterStatus.Current = true
		if p, _ := describe("t"); p.ErrorCode != 3 {
			t.Errorf("another topic: code %d, want UNKNOWN_TOPIC_OR_PARTITION", p.ErrorCode)
		}
		p, nodes := describe("__cluster_metadata")
		got := fmt.Sprint(p.ErrorCode, p.LeaderID, p.LeaderEpoch, p.HighWatermark, len(nodes), nodes[0].Listeners[0].Host == "::1")
		for _, r := range slices.Concat(p.CurrentVoters, p.Observers) {
			got += fmt.Sprint("; ", r.ReplicaID, r.ReplicaDirectoryID[0], r.LogEndOffset, r.LastFetchTimestamp, r.LastCaughtUpTimestamp)
		}
		now := time.Now().UnixMilli()
		if want := fmt.Sprintf("0 8 3 41 1 true; 8 8 42 %d %d; 10 10 -1 -1 -1", now-5, now-7); got != want || len(p.Observers) != 1 {
			t.Errorf("quorum = %s with %d observers, want %s with 1", got, len(p.Observers), want)
		}
	})
}

func TestAdminAPIIsAdvertisedOnlyToTheCommandLine(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, _ *fakenode.Node, c *kafkatest.Client) {
		for _, name := range []string{"librdkafka", adminapi.SoftwareName} {
			keys := kafkatest.Ask[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{Version: 4, ClientSoftwareName: name, ClientSoftwareVersion: "1"}).ApiKeys
			if listed := keys[len(keys)-1].ApiKey == int16(wire.KeyAdmin); listed != (name == adminapi.SoftwareName) {
				t.Errorf("%s: advertised = %v", name, listed)
			}
		}
	})
}

// The requests run in order on one connection, and only one of them changes something.
func TestAdminOperations(t *testing.T) {
	runOnFourNodes(t, func(t *testing.T, node *fakenode.Node, c *kafkatest.Client) {
		for _, x := range []struct {
			operation, arguments string
			code                 int16
			text                 string // of the message or the result
		}{
			{"defragment", `{}`, 35, "upgrade the node"},
			{"set_node_state", `{"node":10,"state":"drained","dryrun":true}`, 42, `unknown field "dryrun"`},
			{"set_node_state", `{"node":`, 42, "invalid arguments"},
			{"set_node_state", `{"node":10,"state":"removed"}`, 42, "must be active"},
			{"set_node_state", `{"node":10,"state":"decommissioning","dry_run":true}`, 0, ""},
			{"set_node_state", `{"node":99,"state":"drained","dry_run":true}`, 102, "oncemq node list"},
			{"set_replication_factor", `{"topic":"u","factor":3}`, 3, `"u"`},
			{"set_replication_factor", `{"topic":"t","factor":2,"dry_run":true}`, 0, `"count":5`},
			{"set_replication_factor", `{"topic":"t","factor":3}`, 0, `{"count":1,"moves":[{"topic":"t","partition":1,"from":[8],"to":[7,8,9]}]}`},
			{"set_replication_factor", `{"topic":"t","factor":3}`, 0, `"count":0`},
			{"set_replication_factor", `{"topic":"t","factor":2}`, 60, "t/1 is already moving"},
		} {
			resp := kafkatest.Ask[*wire.AdminResponse](c, &wire.AdminRequest{Operation: x.operation, Arguments: []byte(x.arguments)})
			if got := resp.ErrorMessage + string(resp.Result); resp.ErrorCode != x.code || !strings.Contains(got, x.text) {
				t.Errorf("%s %.60s: code %d, %q; want %d and %q", x.operation, x.arguments, resp.ErrorCode, got, x.code, x.text)
			}
		}
		wantMoving(t, c, "t/1 [7 8 9] +[7 9] -[]")
		if n, _ := node.Topics().Node(10); n.State != metadata.NodeActive {
			t.Errorf("node 10 is %s, want active", n.State)
		}
	})
}

func TestLargeAdminRequestIsRejected(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.New(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		if resp := kafkatest.Ask[*wire.AdminResponse](c, &wire.AdminRequest{Operation: "status", Arguments: make([]byte, 64<<10)}); resp.ErrorCode != 42 {
			t.Errorf("code = %d, want INVALID_REQUEST", resp.ErrorCode)
		}
		h.WantLog("OnceMQAdmin v0", "above the limit of 65536")
	})
}
