package adminclient

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// movesTimeout limits the request for reassignments. A broker cannot list them without a majority,
// and the commands that ask must still be quick then.
const movesTimeout = time.Second

// Move is the number of a partition's replicas before and after its reassignment. Metadata lists
// both sets meanwhile. The zero value means that there is no reassignment.
type Move struct{ before, after int }

// Moves are the reassignments in progress.
type Moves map[TopicPartition]Move

// MovesOf returns the cluster's reassignments, or none if the broker cannot list them. It asks only
// if a replica of these topics is outside the ISR, as one is while it is added or removed.
func (c *Client) MovesOf(ctx context.Context, topics ...kadm.TopicDetail) Moves {
	if !slices.ContainsFunc(topics, hasReplicaOutsideISR) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, movesTimeout)
	defer cancel()
	resp, err := Hedged(ctx, func(ctx context.Context) (*kmsg.ListPartitionReassignmentsResponse, error) {
		req := kmsg.NewPtrListPartitionReassignmentsRequest()
		req.TimeoutMillis = int32(movesTimeout.Milliseconds())
		return req.RequestWith(ctx, c.Kafka)
	})
	if err != nil {
		return nil
	}
	all := Moves{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			all[TopicPartition{t.Topic, p.Partition}] = Move{len(p.Replicas) - len(p.AddingReplicas), len(p.Replicas) - len(p.RemovingReplicas)}
		}
	}
	return all
}

func hasReplicaOutsideISR(topic kadm.TopicDetail) bool {
	for _, p := range topic.Partitions {
		if len(InSync(p)) < len(p.Replicas) {
			return true
		}
	}
	return false
}

// ReplicationFactor returns the number of replicas that a topic's first partition is to have.
func (m Moves) ReplicationFactor(topic kadm.TopicDetail) int {
	if moving, ok := m[TopicPartition{topic.Topic, 0}]; ok {
		return moving.after
	}
	return len(topic.Partitions[0].Replicas)
}

// UnderReplicated reports whether p has too few replicas in sync, or no leader. As in Kafka, a move
// alone does not count.
func (m Move) UnderReplicated(p kadm.PartitionDetail) bool {
	if m == (Move{}) {
		return len(InSync(p)) < len(p.Replicas)
	}
	return len(InSync(p)) < min(m.before, m.after)
}
