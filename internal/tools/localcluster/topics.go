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
	"github.com/oncemq/oncemq/internal/server/admin"
)

// confirmTimeout limits the wait for a node that may have lost its leadership without knowing it.
const confirmTimeout = time.Second

// CreateTopic creates a topic with the default replication factor, and returns when all running
// nodes know the leader of each partition. It fails if no majority of the nodes is running.
func (c *Cluster) CreateTopic(ctx context.Context, name string, partitions int, configs map[string]string) error {
	if partitions < 1 || partitions > metadata.PartitionsPerTopicMax {
		return fmt.Errorf("invalid number of partitions %d: must be from 1 to %d", partitions, metadata.PartitionsPerTopicMax)
	}
	attempts := 0
	err := c.atAnyNode(ctx, "create topic", func(ctx context.Context, n *node.Node) error {
		own, err := admin.ParseTopicConfigs(configs, c.cfg.Settings, n.Topics())
		if err != nil {
			return err
		}
		_, err = n.CreateTopic(ctx, node.NewTopic{Name: name, Partitions: int32(partitions), Replication: -1, Settings: own}, false)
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

// Replica returns the status of a node's own replica of a partition, which no Kafka API reports for
// a follower. It returns false if the node is not serving or has not opened such a replica.
func (c *Cluster) Replica(node int, topic string, index int32) (partition.Status, bool) {
	p, err := c.process(node)
	if err != nil {
		return partition.Status{}, false
	}
	if b := p.serving(); b != nil {
		if t, ok := b.Node().Topics().ByName(topic); ok {
			if replica, ok := b.Node().Partition(t.ID, index); ok {
				return replica.Status(), true
			}
		}
	}
	return partition.Status{}, false
}

// readBytes is the size of one read from a log.
const readBytes = 1 << 20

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

// Records returns all committed records of a topic, ordered by partition and offset. It waits for
// each partition's leader and fails as Leader does.
func (c *Cluster) Records(ctx context.Context, topic string) ([]Record, error) {
	t, err := c.topic(ctx, topic)
	if err != nil {
		return nil, err
	}
	var all []Record
	for index := range int32(len(t.Partitions)) {
		var records []Record
		_, err := c.atLeader(ctx, t, index, func(replica *partition.Replica) (err error) {
			records, err = readRecords(replica, index)
			if errors.Is(err, raftgroup.ErrNotLeader) || errors.Is(err, partition.ErrOutOfRange) {
				return errNotServing // the leader or the log start offset has changed meanwhile
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		all = append(all, records...)
	}
	return all, nil
}

// readRecords reads a leader's log as a read_committed consumer does.
func readRecords(replica *partition.Replica, index int32) ([]Record, error) {
	var records []Record
	decompressor := record.NewDecompressor(record.WindowMax)
	status := replica.Status()
	for next := status.LogStart; next < status.LastStable; {
		batches, aborted, err := replica.Stable().Read(nil, next, readBytes, true)
		if err != nil {
			return nil, err
		}
		if len(batches) == 0 { // the leader has yet to compact these offsets, or has just done so
			return nil, errNotServing
		}
		abortedFrom := map[batch.ProducerID][]batch.Offset{} // the first offsets, ascending
		for _, a := range aborted {
			abortedFrom[a.ProducerID] = append(abortedFrom[a.ProducerID], a.FirstOffset)
		}
		for len(batches) > 0 {
			h, err := batch.CheckCompacted(batches)
			if err != nil {
				return nil, err
			}
			firsts := abortedFrom[h.ProducerID]
			isAborted := h.Transactional() && len(firsts) > 0 && firsts[0] <= h.BaseOffset
			if isAborted && h.Control() {
				abortedFrom[h.ProducerID] = firsts[1:]
			}
			if isAborted || h.Control() {
				next, batches = h.NextOffset(), batches[h.Size:]
				continue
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
