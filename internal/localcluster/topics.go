package localcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

const (
	// attemptTimeout limits a call to one node, which may have lost its leadership or be stopping.
	attemptTimeout = time.Second
	// readBytes is the size of one read from a log.
	readBytes = 1 << 20
)

var errNoMajority = errors.New("a majority of the nodes must be running")

// Record is a committed record.
type Record struct {
	Partition  int32
	Offset     int64
	Timestamp  time.Time // zero if the record has none
	Key, Value []byte    // nil if null
	Headers    []Header
}

// Header is a header of a record.
type Header struct {
	Key   string
	Value []byte
}

// CreateTopic creates a topic with the default replication factor, and returns when all running
// nodes know the leader of each partition.
func (c *Cluster) CreateTopic(ctx context.Context, name string, partitions int) error {
	if partitions < 1 || partitions > metadata.PartitionsPerTopicMax {
		return fmt.Errorf("invalid number of partitions %d: must be from 1 to %d", partitions, metadata.PartitionsPerTopicMax)
	}
	err := c.await(ctx, "wait for a node", func(processes []*process) (bool, error) {
		nodes, err := servingNodes(processes)
		if len(nodes) == 0 {
			return false, err
		}
		_, err = nodes[0].CreateTopic(ctx, node.NewTopic{Name: name, Partitions: int32(partitions), Replication: -1}, false)
		return true, err
	})
	for i := 0; i < partitions && err == nil; i++ {
		_, err = c.Leader(ctx, name, int32(i))
	}
	return err
}

// Leader returns the node that leads a partition. It waits until all running nodes agree on a leader
// that is running. It fails if the partition does not exist or no majority of the nodes is running.
func (c *Cluster) Leader(ctx context.Context, topic string, index int32) (int, error) {
	t, err := c.topic(ctx, topic)
	if err != nil {
		return 0, err
	}
	if index < 0 || int(index) >= len(t.Partitions) {
		return 0, fmt.Errorf("invalid partition %d: must be from 0 to %d", index, len(t.Partitions)-1)
	}
	leader, _, err := c.awaitLeader(ctx, t, index)
	return leader, err
}

// Records returns all committed records of a topic, ordered by partition and offset. It waits for
// each partition's leader and fails as Leader does.
func (c *Cluster) Records(ctx context.Context, topic string) ([]Record, error) {
	t, err := c.topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	var all []Record
	for index := int32(0); int(index) < len(t.Partitions); {
		leader, replica, err := c.awaitLeader(ctx, t, index)
		if err != nil {
			return nil, err
		}
		records, err := readRecords(replica, index)
		if err == nil {
			all, index = append(all, records...), index+1
			continue
		}
		// The read is repeated if the leader or the log start offset has changed meanwhile.
		p, _ := c.process(leader)
		if p != nil && p.alive() && !errors.Is(err, raftgroup.ErrNotLeader) && !errors.Is(err, partition.ErrOutOfRange) {
			return nil, fmt.Errorf("read partition %d: %w", index, err)
		}
	}
	return all, nil
}

// servingNodes returns the nodes that serve clients. It fails if no majority is starting or serving.
func servingNodes(processes []*process) ([]*node.Node, error) {
	if !hasMajority(processes) {
		return nil, errNoMajority
	}
	var nodes []*node.Node
	for _, p := range processes {
		if b := p.serving(); b != nil {
			nodes = append(nodes, b.Node())
		}
	}
	return nodes, nil
}

// topic looks a topic up in confirmed metadata.
func (c *Cluster) topic(ctx context.Context, name string) (topic *metadata.Topic, err error) {
	err = c.await(ctx, "wait for the metadata leader", func(processes []*process) (bool, error) {
		nodes, err := servingNodes(processes)
		for _, n := range nodes {
			if attempt(ctx, n.Refresh) {
				topic, _ = n.Topics().ByName(name)
				return true, nil
			}
		}
		return false, err
	})
	if err == nil && topic == nil {
		err = fmt.Errorf("topic %q does not exist", name)
	}
	return topic, err
}

// awaitLeader returns a partition's leader and its replica, once all serving nodes name it and a
// majority has confirmed it.
func (c *Cluster) awaitLeader(ctx context.Context, t *metadata.Topic, index int32) (leader int, replica *partition.Replica, err error) {
	operation := fmt.Sprint("wait for the leader of partition ", index)
	err = c.await(ctx, operation, func(processes []*process) (bool, error) {
		nodes, err := servingNodes(processes)
		replica = nil
		for _, n := range nodes {
			id := n.Leadership(t, index).Leader
			if id != nodes[0].Leadership(t, index).Leader {
				return false, nil
			}
			if id == n.NodeID() {
				leader = int(id)
				replica, _ = n.Partition(t.ID, index)
			}
		}
		return replica != nil && attempt(ctx, replica.ReadIndex), err
	})
	if err != nil {
		return 0, nil, err
	}
	return leader, replica, nil
}

// attempt reports whether call succeeds within attemptTimeout.
func attempt(ctx context.Context, call func(context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	return call(ctx) == nil
}

// readRecords reads a leader's log up to its current high watermark.
func readRecords(replica *partition.Replica, index int32) ([]Record, error) {
	var records []Record
	decompressor := record.NewDecompressor(record.WindowMax)
	status := replica.Status()
	for next := status.LogStart; next < status.HighWatermark; {
		batches, err := replica.Read(nil, next, readBytes, true)
		if err != nil {
			return nil, err
		}
		for len(batches) > 0 {
			h, err := batch.CheckStored(batches)
			if err != nil {
				return nil, err
			}
			plain, err := decompressor.Decompress(h, batches[batch.HeaderSize:h.Size])
			if err != nil {
				return nil, err
			}
			for r, err := range record.All(plain, h) {
				if err != nil {
					return nil, err
				}
				if r.Offset >= next { // the log may start within a batch
					records = append(records, copyRecord(r, index))
				}
			}
			next, batches = h.NextOffset(), batches[h.Size:]
		}
	}
	return records, nil
}

func copyRecord(r record.Record, index int32) Record {
	c := Record{Partition: index, Offset: int64(r.Offset), Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
	if r.Timestamp != -1 {
		c.Timestamp = time.UnixMilli(r.Timestamp)
	}
	for key, value := range r.Headers() {
		c.Headers = append(c.Headers, Header{string(key), bytes.Clone(value)})
	}
	return c
}
