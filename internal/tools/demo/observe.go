package demo

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// observation is what the brokers reported of a partition while nothing was being replicated.
type observation struct {
	Cluster
	leader    int // node ID
	producers map[batch.ProducerID]producerState
}

// producerState is a leader's state for one producer.
type producerState struct {
	epoch  batch.Epoch
	next   batch.Sequence
	window []wire.WindowBatch
}

// observe waits until each partition has a leader that has committed all it accepted, and until
// every node that is up has caught up. It then updates s.seen and s.added, and emits any change.
func (s *scene) observe() error {
	var o observation
	err := s.await(func() (err error) {
		o, err = s.read(0)
		if err == nil && s.added != nil {
			*s.added, err = s.read(1)
			o.AddedPartition = &AddedPartition{Leader: s.added.leader, Records: len(s.added.Log)}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("read the brokers: %w", err)
	}
	if !reflect.DeepEqual(o.Cluster, s.seen.Cluster) {
		s.emit(Event{Type: TypeCluster, Cluster: &o.Cluster})
	}
	s.seen = o
	return nil
}

// seenOf returns the latest observation of a partition.
func (s *scene) seenOf(partition int32) observation {
	if partition == 0 {
		return s.seen
	}
	return *s.added
}

func (s *scene) read(partition int32) (observation, error) {
	o, err := s.readReplicas(partition)
	if err != nil {
		return o, err
	}
	err = s.connect(o.leader, func(c *rawclient.Client) error {
		if o.producers, err = readProducers(c, partition); err != nil {
			return err
		}
		o.Log, err = readLog(c, s.topic, partition)
		return err
	})
	if err != nil {
		return o, err
	}
	// DescribeProducers has passed through the partition's goroutine, so a batch that was still
	// queued there during the first reading shows in the second.
	again, err := s.readReplicas(partition)
	if err == nil && !slices.Equal(again.Nodes, o.Nodes) {
		err = errors.New("the replicas keep changing")
	}
	return o, err
}

// readReplicas reads each replica's role and position from its node, because Kafka's protocol does
// not report a follower's. It fails while replication is in progress.
func (s *scene) readReplicas(partition int32) (observation, error) {
	o := observation{Cluster: Cluster{Topic: topicName}}
	inSync := 0
	for i, state := range s.states {
		n := Node{ID: i + 1, Role: RoleFollower, State: state}
		status, open := s.brokers.Replica(n.ID, topicName, partition)
		switch {
		case state == StateDown:
			n.LogEnd = s.seen.Nodes[i].LogEnd
		case !open:
			return o, fmt.Errorf("node %d has not opened the partition", n.ID)
		case status.Ready && o.leader != 0:
			return o, fmt.Errorf("nodes %d and %d both claim to lead", o.leader, n.ID)
		case status.Ready && status.NextOffset != status.HighWatermark:
			return o, fmt.Errorf("node %d has not committed offset %d", n.ID, status.HighWatermark)
		case status.Ready:
			n.Role, n.LogEnd = RoleLeader, status.HighWatermark
			o.leader, o.HighWatermark, inSync = n.ID, status.HighWatermark, len(status.InSync)
		default:
			n.LogEnd = status.HighWatermark
		}
		o.Nodes = append(o.Nodes, n)
	}
	if o.leader == 0 {
		return o, errors.New("the partition has no leader")
	}
	for _, n := range o.Nodes {
		if n.State != StateUp {
			continue
		}
		inSync--
		if inSync < 0 || n.LogEnd != o.HighWatermark {
			return o, errors.New("a follower has not caught up")
		}
	}
	return o, nil
}

// readProducers returns the leader's producer state, as `oncemq producers` shows it.
func readProducers(c *rawclient.Client, partition int32) (map[batch.ProducerID]producerState, error) {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topicName, Partitions: []int32{partition}}}
	wire.RequestProducerWindows(req)
	resp, err := rawclient.Roundtrip[*kmsg.DescribeProducersResponse](c, req)
	if err != nil {
		return nil, err
	}
	row := &resp.Topics[0].Partitions[0]
	windows, err := wire.ProducerWindows(row)
	if err := errors.Join(kerr.ErrorForCode(row.ErrorCode), err); err != nil {
		return nil, fmt.Errorf("describe producers: %w", err)
	}
	producers := make(map[batch.ProducerID]producerState)
	for i, p := range row.ActiveProducers {
		producers[batch.ProducerID(p.ProducerID)] = producerState{
			epoch: batch.Epoch(p.ProducerEpoch), next: batch.Sequence(p.LastSequence + 1), window: windows[i].Batches,
		}
	}
	return producers, nil
}

// readLog fetches the partition as a consumer does.
func readLog(c *rawclient.Client, topic rawclient.Topic, partition int32) ([]Record, error) {
	batches, _, err := c.ReadLog(rawclient.FetchVersion, topic, partition)
	log, seen := []Record{}, make(map[Payment]bool)
	for _, b := range batches {
		for i, value := range b.Records {
			r := Record{
				Offset: b.BaseOffset + batch.Offset(i), Payment: paymentOf(value),
				ProducerID: b.ProducerID, Sequence: -1,
			}
			if b.ProducerID >= 0 {
				r.Sequence = b.Sequence + batch.Sequence(i)
			}
			r.Duplicate, seen[r.Payment] = seen[r.Payment], true
			log = append(log, r)
		}
	}
	return log, err
}

// offsetsOf returns the offsets at which the log holds p.
func (o *observation) offsetsOf(p Payment) []batch.Offset {
	offsets := []batch.Offset{}
	for _, r := range o.Log {
		if r.Payment == p {
			offsets = append(offsets, r.Offset)
		}
	}
	return offsets
}

// offsetOfKey returns the offset of the first record with an idempotency key, or -1.
func (o *observation) offsetOfKey(key string) batch.Offset {
	for _, r := range o.Log {
		if r.Invoice == key {
			return r.Offset
		}
	}
	return -1
}

// holds reports whether the log has the payments at consecutive offsets from base.
func (o *observation) holds(base batch.Offset, payments []Payment) bool {
	for i, p := range payments {
		if !slices.Contains(o.offsetsOf(p), base+batch.Offset(i)) {
			return false
		}
	}
	return true
}
