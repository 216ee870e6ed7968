//go:build integration

package partialfailure

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// noNode stands for an unknown leader.
	noNode = -1
	// metadataTimeout limits the wait for one node's metadata, which a frozen node never sends.
	metadataTimeout = time.Second
)

// topic is a topic with a replica of each partition on every node.
type topic struct {
	rawclient.Topic
	// Dirs has the directory of each partition, relative to a node's data directory. Each is also a
	// faultdisk.Rule.Path that matches the partition's files.
	Dirs []string
}

// partitionState is the metadata of one partition.
type partitionState struct {
	Leader int // a node, or noNode
	Epoch  int32
	ISR    []int // nodes
}

// nodeID returns the broker ID of a node, which is its position among the founding voters.
func nodeID(node int) int32 { return int32(node + 1) }

// CreateTopic creates a topic and waits until its replicas are in sync and its preferred leaders
// lead. leader is the preferred leader of all partitions, or noNode to spread them. configs are
// NAME=VALUE. All nodes must be healthy.
func (c *cluster) CreateTopic(name string, partitions, leader int, configs ...string) topic {
	c.t.Helper()
	requested := kmsg.NewCreateTopicsRequestTopic()
	requested.Topic, requested.NumPartitions, requested.ReplicationFactor = name, -1, -1
	preferred := make([]int, partitions)
	for i := range preferred {
		if preferred[i] = leader; leader == noNode {
			preferred[i] = i % nodeCount
		}
		rest := others(preferred[i])
		requested.ReplicaAssignment = append(requested.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{
			Partition: int32(i), Replicas: []int32{nodeID(preferred[i]), nodeID(rest[0]), nodeID(rest[1])},
		})
	}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		requested.Configs = append(requested.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version, req.TimeoutMillis = 7, int32(waitTimeout.Milliseconds())
	req.Topics = append(req.Topics, requested)
	conn := c.Dial(0)
	resp, err := rawclient.Roundtrip[*kmsg.CreateTopicsResponse](conn, req)
	c.Must(err)
	if code := resp.Topics[0].ErrorCode; code != 0 {
		c.t.Fatalf("create topic %s: error code %d", name, code)
	}
	t := topic{Topic: rawclient.Topic{Name: name, ID: resp.Topics[0].TopicID}, Dirs: make([]string, partitions)}
	c.AwaitInSync(t)
	c.Await("the preferred leaders of "+name, func() (err error) {
		for i, p := range c.Partitions(t) {
			if p.Leader != preferred[i] {
				err = errors.Join(fmt.Errorf("partition %d is %+v", i, p), conn.ElectPreferredLeader(t.Topic, int32(i)))
			}
		}
		return err
	})
	// The partitions of the newest topic have the highest Raft group IDs, in order.
	groups, err := os.ReadDir(filepath.Join(c.Config(0).Data, "groups"))
	c.Must(err)
	for i, dir := range groups[len(groups)-partitions:] {
		t.Dirs[i] = filepath.Join("groups", dir.Name())
	}
	return t
}

// PartitionsOn returns one node's metadata of a topic. Any goroutine may call it.
func (c *cluster) PartitionsOn(node int, t topic) ([]partitionState, error) {
	conn, err := rawclient.Dial(c.Addr(node), rawclient.Options{Timeout: metadataTimeout})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	resp, err := conn.Metadata(t.Name)
	if err != nil {
		return nil, err
	}
	reported := resp.Topics[0]
	if len(reported.Partitions) != len(t.Dirs) {
		return nil, fmt.Errorf("node %d reports %d partitions of %s, error code %d", node, len(reported.Partitions), t.Name, reported.ErrorCode)
	}
	states := make([]partitionState, len(t.Dirs))
	for _, p := range reported.Partitions {
		s := partitionState{Leader: max(int(p.Leader)-1, noNode), Epoch: p.LeaderEpoch}
		for _, id := range p.ISR {
			s.ISR = append(s.ISR, int(id)-1)
		}
		states[p.Partition] = s
	}
	return states, nil
}

// Partitions asks the given nodes, or all, and returns for each partition the metadata with the
// highest leader epoch, preferably from the leader. A node that does not respond costs
// metadataTimeout. Any goroutine may call it.
func (c *cluster) Partitions(t topic, nodes ...int) []partitionState {
	var views [nodeCount][]partitionState
	var asking sync.WaitGroup
	for node := range views {
		if len(nodes) == 0 || slices.Contains(nodes, node) {
			asking.Go(func() { views[node], _ = c.PartitionsOn(node, t) })
		}
	}
	asking.Wait()
	newest := slices.Repeat([]partitionState{{Leader: noNode, Epoch: -1}}, len(t.Dirs))
	for node, view := range views {
		for i, p := range view {
			if p.Leader != noNode && (p.Epoch > newest[i].Epoch || p.Epoch == newest[i].Epoch && p.Leader == node) {
				newest[i] = p
			}
		}
	}
	return newest
}

// Epochs returns the sum of a topic's leader epochs. Each election raises it by at least one.
func (c *cluster) Epochs(t topic) (sum int) {
	c.t.Helper()
	c.Await("leaders of "+t.Name, func() error {
		sum = 0
		for i, p := range c.Partitions(t) {
			if p.Leader == noNode {
				return fmt.Errorf("partition %d has no leader", i)
			}
			sum += int(p.Epoch)
		}
		return nil
	})
	return sum
}

// AwaitLeader waits until one of the given nodes leads a partition, and returns that node.
func (c *cluster) AwaitLeader(t topic, partition int, nodes ...int) (leader int) {
	c.t.Helper()
	c.Await(fmt.Sprintf("one of nodes %v to lead %s/%d", nodes, t.Name, partition), func() error {
		p := c.Partitions(t, nodes...)[partition]
		if leader = p.Leader; !slices.Contains(nodes, leader) {
			return fmt.Errorf("partition is %+v", p)
		}
		return nil
	})
	return leader
}

// AwaitInSync waits until all nodes agree on the leaders of a topic and report full ISRs. A live
// follower stays in the ISR while it lags for up to 30 s; AwaitReplicated waits for its records.
func (c *cluster) AwaitInSync(t topic) {
	c.t.Helper()
	c.Await("full ISRs of "+t.Name, func() error {
		leaders := make(map[int]int)
		for node := range nodeCount {
			view, err := c.PartitionsOn(node, t)
			if err != nil {
				return err
			}
			before := maps.Clone(leaders)
			for i, p := range view {
				if leaders[i] = p.Leader; p.Leader == noNode || len(p.ISR) < nodeCount {
					return fmt.Errorf("node %d reports partition %d as %+v", node, i, p)
				}
			}
			if node > 0 && !maps.Equal(before, leaders) {
				return fmt.Errorf("nodes %d and %d report different leaders", node-1, node)
			}
		}
		return nil
	})
}
