package localcluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// confirmTimeout limits the wait for a node that may have lost its leadership without knowing it.
const confirmTimeout = time.Second

// CreateTopic creates a topic with the default replication factor, and returns when all running
// nodes know the leader of each partition. It fails if no majority of the nodes is running.
func (c *Cluster) CreateTopic(ctx context.Context, name string, partitions int) error {
	if partitions < 1 || partitions > metadata.PartitionsPerTopicMax {
		return fmt.Errorf("invalid number of partitions %d: must be from 1 to %d", partitions, metadata.PartitionsPerTopicMax)
	}
	attempts := 0
	err := c.atAnyNode(ctx, "create topic", func(ctx context.Context, n *node.Node) error {
		_, err := n.CreateTopic(ctx, node.NewTopic{Name: name, Partitions: int32(partitions), Replication: -1}, false)
		attempts++
		if attempts > 1 && errors.Is(err, metadata.ErrTopicExists) {
			return nil // created through a node that has stopped since
		}
		return err
	})
	for i := 0; i < partitions && err == nil; i++ {
		_, err = c.Leader(ctx, name, int32(i))
	}
	return err
}

// Leader returns the node that leads a partition. It waits until all running nodes agree on a
// leader that is running. It fails if the partition does not exist, or if no majority of the nodes
// or of the partition's replicas is running.
func (c *Cluster) Leader(ctx context.Context, topic string, index int32) (int, error) {
	t, err := c.topic(ctx, topic)
	if err != nil {
		return 0, err
	}
	if index < 0 || int(index) >= len(t.Partitions) {
		return 0, fmt.Errorf("invalid partition %d: must be from 0 to %d", index, len(t.Partitions)-1)
	}
	return c.atLeader(ctx, t, index, func(*partition.Replica) error { return nil })
}

// topic looks a topic up in confirmed metadata.
func (c *Cluster) topic(ctx context.Context, name string) (topic *metadata.Topic, err error) {
	err = c.atAnyNode(ctx, "wait for the metadata leader", func(ctx context.Context, n *node.Node) error {
		if n.Refresh(ctx) != nil {
			return errNotServing
		}
		var ok bool
		if topic, ok = n.Topics().ByName(name); !ok {
			return fmt.Errorf("topic %q does not exist", name)
		}
		return nil
	})
	return topic, err
}

// atAnyNode calls f on one node after another, until the result is not errNotServing. Slow nodes
// come last.
func (c *Cluster) atAnyNode(ctx context.Context, operation string, f func(context.Context, *node.Node) error) error {
	return c.await(ctx, operation, func(processes []*process) (bool, error) {
		if !hasMajority(processes) {
			return false, errors.New("a majority of the nodes must be running")
		}
		for _, slow := range []bool{false, true} {
			for _, p := range processes {
				if p.disk.slow() != slow {
					continue
				}
				if err := p.use(ctx, f); !errors.Is(err, errNotServing) {
					return true, err
				}
			}
		}
		return false, nil
	})
}

// atLeader calls f with the replica of a partition's leader, once all serving nodes name that
// leader and a majority has confirmed it. It repeats that while f returns errNotServing.
func (c *Cluster) atLeader(ctx context.Context, t *metadata.Topic, index int32, f func(*partition.Replica) error) (int, error) {
	var leader int32
	err := c.await(ctx, fmt.Sprint("wait for the leader of partition ", index), func(processes []*process) (bool, error) {
		var replicas []*process
		for _, id := range t.Partitions[index].Replicas {
			replicas = append(replicas, processes[id-1])
		}
		if !hasMajority(replicas) {
			return false, fmt.Errorf("a majority of the replicas of partition %d must be running: nodes %v", index, t.Partitions[index].Replicas)
		}
		if leader = agreedLeader(processes, t, index); leader < 1 {
			return false, nil
		}
		err := processes[leader-1].use(ctx, func(ctx context.Context, n *node.Node) error {
			ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
			defer cancel()
			replica, ok := n.Partition(t.ID, index)
			if !ok || replica.ReadIndex(ctx) != nil {
				return errNotServing
			}
			return f(replica)
		})
		if errors.Is(err, errNotServing) {
			return false, nil
		}
		return true, err
	})
	if err != nil {
		return 0, err
	}
	return int(leader), nil
}

// agreedLeader returns the node that all serving nodes name as a partition's leader, or less than
// 1.
func agreedLeader(processes []*process, t *metadata.Topic, index int32) (leader int32) {
	for _, p := range processes {
		if b := p.serving(); b != nil {
			named := b.Node().Leadership(t, index).Leader
			if leader != 0 && named != leader {
				return 0
			}
			leader = named
		}
	}
	return leader
}
