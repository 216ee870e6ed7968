package fakenode

import (
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// twoPartitions is a node with batches of three records and 161 bytes: three in partition 0, one in partition 1.
func TwoPartitions() *Node {
	node := New()
	node.AddTopic("t", 2)
	for i := range 3 {
		node.At("t", 0).Append(kafkatest.Plain(3, strings.Repeat(fmt.Sprint(i), 75)))
	}
	node.At("t", 1).Append(kafkatest.Plain(3, strings.Repeat("b", 75)))
	return node
}

// threeNodes is a cluster of the nodes 7, 8 and 9 with a topic of five partitions: this node leads partition 0, node 8 leads
// partition 1 and has its only replica, node 9 leads partition 2, nobody partition 3, and partition 4 is led here by what
// the table says, and not ready.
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
