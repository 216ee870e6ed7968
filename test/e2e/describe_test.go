//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A single node supports the same describe APIs as a cluster.
func TestDescribeAPIsOnOneNode(t *testing.T) {
	t.Parallel()
	checkDescribeAPIs(t, startClusterWith(t, brokerproc.ClusterConfig{Nodes: 1}))
}

func TestDescribeAPIsOnThreeNodes(t *testing.T) {
	t.Parallel()
	checkDescribeAPIs(t, startCluster(t))
}

// checkDescribeAPIs checks the APIs that tools use to describe a cluster, using franz-go's kadm.
func checkDescribeAPIs(t *testing.T, c *brokerproc.Cluster) {
	for _, part := range []struct {
		name string
		test func(*testing.T, *brokerproc.Cluster, *kadm.Client)
	}{
		{"producers", checkDescribeProducers},
		{"log directories", checkDescribeLogDirs},
		{"paginated partitions", checkDescribeTopicPartitions},
		{"reassignments", checkListReassignments},
		{"killed leader", checkDescribeAfterKill},
	} {
		t.Run(part.name, func(t *testing.T) {
			client := kafkatest.NewFranz(t, kgo.SeedBrokers(c.Addrs()...))
			defer client.Close()
			part.test(t, c, kadm.NewClient(client))
		})
	}
}

// topicOnAllNodes creates a topic with a replica on each node and waits until all know its leaders.
func topicOnAllNodes(t *testing.T, c *brokerproc.Cluster, partitions int32) rawclient.Topic {
	t.Helper()
	topic, err := dialNode(t, c, 0).CreateReplicatedTopic(freshName(), partitions, int16(c.Nodes()), nil)
	if err != nil {
		t.Fatal(err)
	}
	awaitMetadata(t, c, topic.Name, topic.Name, func(a *kmsg.MetadataResponse) bool {
		return a.Topics[0].ErrorCode == codeNone && !slices.ContainsFunc(a.Topics[0].Partitions,
			func(p kmsg.MetadataResponseTopicPartition) bool { return p.ErrorCode != codeNone })
	})
	return topic
}

// The leader reports the producer state, and on request the deduplication window.
func checkDescribeProducers(t *testing.T, c *brokerproc.Cluster, admin *kadm.Client) {
	topic := topicOnAllNodes(t, c, 1)
	leader, _ := leaderAndTerm(t, c, topic, 0)
	conn := dialNode(t, c, leader)
	p := &producer{t: t, c: conn, id: newProducerID(t, conn), expectedLog: &expectedLog{topic: topic}}
	for k := range batch.Sequence(7) {
		p.store(0, 3*k, 3)
	}
	var set kadm.TopicsSet
	set.Add(topic.Name, 0)
	all, err := admin.DescribeProducers(t.Context(), set)
	if err != nil {
		t.Fatal(err)
	}
	described := all[topic.Name].Partitions[0]
	known := described.ActiveProducers[int64(p.id)]
	if described.Err != nil || int(described.Leader) != leader+1 || len(described.ActiveProducers) != 1 || known.LastSequence != 20 || known.ProducerEpoch != 0 ||
		known.CoordinatorEpoch != -1 || known.CurrentTxnStartOffset != -1 || known.LastTimestamp <= 0 {
		t.Errorf("producers %+v", described)
	}
	for node := range c.Nodes() {
		req := kmsg.NewPtrDescribeProducersRequest()
		req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic.Name, Partitions: []int32{0}}}
		wire.RequestProducerWindows(req)
		resp, err := rawclient.Roundtrip[*kmsg.DescribeProducersResponse](dialNode(t, c, node), req)
		if err != nil {
			t.Fatal(err)
		}
		row := resp.Topics[0].Partitions[0]
		windows, err := wire.ProducerWindows(&row)
		switch {
		case node != leader:
			if row.ErrorCode != codeNotLeader || len(row.ActiveProducers) > 0 {
				t.Errorf("follower node %d: %+v, want NOT_LEADER_OR_FOLLOWER", node+1, row)
			}
		case err != nil || len(windows) != 1 || fmt.Sprint(windows[0].Batches) != "[{6 8 6} {9 11 9} {12 14 12} {15 17 15} {18 20 18}]":
			t.Errorf("windows %+v, %v", windows, err)
		}
	}
}

// Each node reports the size of its replicas and of its disk.
func checkDescribeLogDirs(t *testing.T, c *brokerproc.Cluster, admin *kadm.Client) {
	topic := topicOnAllNodes(t, c, 1)
	leader, _ := leaderAndTerm(t, c, topic, 0)
	payload := make([]byte, 100_000)
	mustStore(t, dialNode(t, c, leader), topic, rawclient.Plain(payload).Bytes(), 0)
	var only kadm.TopicsSet
	only.Add(topic.Name, 0)
	for _, set := range []kadm.TopicsSet{nil, only} {
		eventually(t, func() (bool, string) { // followers may lag
			all, err := admin.DescribeAllLogDirs(t.Context(), set)
			if err != nil || len(all) != c.Nodes() {
				t.Fatalf("%+v, %v", all, err)
			}
			for node, dirs := range all {
				dir, ok := dirs[c.Config(int(node-1)).Data]
				if !ok || len(dirs) != 1 || dir.Err != nil {
					t.Fatalf("node %d with data in %s: log directories = %+v", node, c.Config(int(node-1)).Data, dirs)
				}
				p, ok := dir.Topics.Lookup(topic.Name, 0)
				if !ok || p.Size < int64(len(payload)) {
					return false, fmt.Sprintf("node %d: partition size = %d bytes", node, p.Size)
				}
				if p.Size > 2*int64(len(payload)) || p.OffsetLag != 0 || p.IsFuture || set != nil && len(dir.Topics) != 1 {
					t.Errorf("node %d: %+v", node, dir)
				}
			}
			return true, ""
		})
	}
	req := kmsg.NewPtrDescribeLogDirsRequest()
	req.Version = 4
	resp, err := rawclient.Roundtrip[*kmsg.DescribeLogDirsResponse](dialNode(t, c, 0), req)
	if err != nil {
		t.Fatal(err)
	}
	if d := resp.Dirs[0]; d.UsableBytes <= 0 || d.TotalBytes < d.UsableBytes {
		t.Errorf("disk size = %d bytes with %d usable", d.TotalBytes, d.UsableBytes)
	}
}

// Each page of DescribeTopicPartitions continues where the previous one ended.
func checkDescribeTopicPartitions(t *testing.T, c *brokerproc.Cluster, _ *kadm.Client) {
	const partitions = 7
	topic := topicOnAllNodes(t, c, partitions)
	req := kmsg.NewPtrDescribeTopicPartitionsRequest()
	req.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: topic.Name}}
	req.ResponsePartitionLimit = 3
	var seen []int32
	for len(seen) < partitions {
		resp, err := rawclient.Roundtrip[*kmsg.DescribeTopicPartitionsResponse](dialNode(t, c, len(seen)%c.Nodes()), req)
		if err != nil || len(resp.Topics) != 1 || resp.Topics[0].ErrorCode != codeNone || resp.Topics[0].TopicID != topic.ID {
			t.Fatalf("%+v, %v", resp, err)
		}
		for _, p := range resp.Topics[0].Partitions {
			seen = append(seen, p.Partition)
			if p.LeaderID < 1 || len(p.Replicas) != c.Nodes() || len(p.OfflineReplicas) > 0 {
				t.Errorf("%+v", p)
			}
		}
		if last := len(seen) == partitions; (resp.NextCursor == nil) != last {
			t.Fatalf("after %d: %+v", seen, resp.NextCursor)
		} else if !last {
			req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: resp.NextCursor.Topic, Partition: resp.NextCursor.Partition}
		}
	}
	if want := []int32{0, 1, 2, 3, 4, 5, 6}; !slices.Equal(seen, want) {
		t.Errorf("partitions %d", seen)
	}
}

// There are never any reassignments in progress.
func checkListReassignments(t *testing.T, _ *brokerproc.Cluster, admin *kadm.Client) {
	if moving, err := admin.ListPartitionReassignments(t.Context(), nil); err != nil || len(moving) > 0 {
		t.Errorf("%+v, %v", moving, err)
	}
}

// brokersOf counts the brokers that a node reports as up and as fenced. Fenced brokers must be
// listed only on request.
func brokersOf(t *testing.T, c *brokerproc.Cluster, node int) (up, down int) {
	t.Helper()
	for _, fenced := range []bool{false, true} {
		up, down = 0, 0
		req := kmsg.NewPtrDescribeClusterRequest()
		req.Version, req.IncludeFencedBrokers = 2, fenced
		resp, err := rawclient.Roundtrip[*kmsg.DescribeClusterResponse](dialNode(t, c, node), req)
		if err != nil || resp.ErrorCode != codeNone || len(resp.ClusterID) != 22 || resp.ControllerID < 1 {
			t.Fatalf("%+v, %v", resp, err)
		}
		for _, b := range resp.Brokers {
			if b.IsFenced {
				down++
			} else {
				up++
			}
		}
		if !fenced && down > 0 {
			t.Errorf("node %d lists %d fenced brokers without being asked to", node+1, down)
		}
	}
	return up, down
}

func awaitBrokers(t *testing.T, c *brokerproc.Cluster, node, wantUp int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		up, down := brokersOf(t, c, node)
		return up == wantUp && up+down == c.Nodes(), fmt.Sprintf("%d brokers up, %d down", up, down)
	})
}

// A killed leader is reported as down, and its successor reports the end offset of the old epoch.
func checkDescribeAfterKill(t *testing.T, c *brokerproc.Cluster, admin *kadm.Client) {
	topic := topicOnAllNodes(t, c, 1)
	old, epoch := leaderAndTerm(t, c, topic, 0)
	mustStore(t, dialNode(t, c, old), topic, rawclient.Plain(payloads("a", 3)...).Bytes(), 0)
	awaitBrokers(t, c, old, c.Nodes())
	if err := c.Node(old).Kill(); err != nil {
		t.Fatal(err)
	}
	leader := old
	if c.Nodes() > 1 {
		leader = leaderOf(t, c, topic, old)
		awaitBrokers(t, c, leader, c.Nodes()-1)
	}
	if err := c.Start(old); err != nil {
		t.Fatal(err)
	}
	awaitNodes(t, c)
	awaitBrokers(t, c, leader, c.Nodes())
	leader, now := leaderAndTerm(t, c, topic, leader)
	mustStore(t, dialNode(t, c, leader), topic, rawclient.Plain(payloads("b", 2)...).Bytes(), 3)
	for asked, want := range map[int32]string{epoch: fmt.Sprintf("%d@3", epoch), now - 1: fmt.Sprintf("%d@3", epoch), now: fmt.Sprintf("%d@5", now), now + 1: "-1@-1"} {
		var req kadm.OffsetForLeaderEpochRequest
		req.Add(topic.Name, 0, asked)
		eventually(t, func() (bool, string) { // a node may have stale metadata
			all, err := admin.OffsetForLeaderEpoch(t.Context(), req)
			if err != nil || all[topic.Name][0].Err != nil {
				return false, fmt.Sprintf("%+v, %v", all, err)
			}
			end := all[topic.Name][0]
			if got := fmt.Sprintf("%d@%d", end.LeaderEpoch, end.EndOffset); got != want {
				t.Errorf("end of epoch %d (old %d, current %d) = %s, want %s", asked, epoch, now, got, want)
			}
			return true, ""
		})
	}
}
