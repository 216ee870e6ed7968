package fakenode

import (
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// TwoPartitions returns a node with topic "t". Partition 0 has three batches and partition 1 has
// one, each of three records and 161 bytes.
func TwoPartitions() *Node {
	node := New()
	node.AddTopic("t", 2)
	for i := range 3 {
		node.At("t", 0).Append(kafkatest.Plain(3, strings.Repeat(fmt.Sprint(i), 75)))
	}
	node.At("t", 1).Append(kafkatest.Plain(3, strings.Repeat("b", 75)))
	return node
}

// ThreeNodes returns node 7 of a cluster of nodes 7, 8 and 9, with five partitions of topic "t":
//
//   - 0 is led by this node.
//   - 1 is led by node 8, which has its only replica.
//   - 2 is led by node 9.
//   - 3 has no leader.
//   - 4 is led by this node according to Leadership, but its replica is not ready.
func ThreeNodes() *Node {
	node := New()
	node.Apply(&metadata.RegisterNode{Node: ID, Nonce: metadata.ID{2}, Host: "broker.example", Port: 9092, Rack: "r7"})
	node.AddBroker(8, "")
	node.AddBroker(9, strings.Repeat("r", 255))
	node.Mu.Lock()
	node.PlaceTopic("t", [][]int32{{7, 8, 9}, {8}, {9, 7, 8}, {7, 8, 9}, {8, 7, 9}}, nil)
	node.Mu.Unlock()
	for i := range int32(3) {
		node.At("t", i+2).SetStatus(func(s *partition.Status) { s.Ready = false })
	}
	for i := int32(0); i < 5; i += 2 {
		node.At("t", i).Append(kafkatest.Plain(3, ""))
	}
	node.SetLeader("t", 0, 7, 3, 7, 9)
	node.SetLeader("t", 1, 8, 5, 8)
	node.SetLeader("t", 2, 9, 6, 8, 9)
	node.SetLeader("t", 3, -1, 4, 7, 8, 9)
	node.SetLeader("t", 4, 7, 2, 7)
	return node
}
