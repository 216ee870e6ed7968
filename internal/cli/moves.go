package cli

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

// move is the number of a partition's replicas before and after its reassignment. Metadata lists
// both sets meanwhile. The zero value means that there is no reassignment.
type move struct{ before, after int }

// moves are the reassignments in progress.
type moves map[topicPartition]move

// movesOf returns the cluster's reassignments, or none if the broker cannot list them. It asks only
// if a replica of these topics is outside the ISR, as one is while it is added or removed.
func (c *connection) movesOf(ctx context.Context, topics ...kadm.TopicDetail) moves {
	if !slices.ContainsFunc(topics, hasReplicaOutsideISR) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, movesTimeout)
	defer cancel()
	resp, err := hedged(ctx, func(ctx context.Context) (*kmsg.ListPartitionReassignmentsResponse, error) {
		req := kmsg.NewPtrListPartitionReassignmentsRequest()
		req.TimeoutMillis = int32(movesTimeout.Milliseconds())
		return req.RequestWith(ctx, c.client)
	})
	if err != nil {
		return nil
	}
	all := moves{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			all[topicPartition{t.Topic, p.Partition}] = move{len(p.Replicas) - len(p.AddingReplicas), len(p.Replicas) - len(p.RemovingReplicas)}
		}
	}
	return all
}

func hasReplicaOutsideISR(topic kadm.TopicDetail) bool {
	for _, p := range topic.Partitions {
		if len(inSync(p)) < len(p.Replicas) {
			return true
		}
	}
	return false
}

// replicationFactor returns the number of replicas that a topic's first partition is to have.
func (m moves) replicationFactor(topic kadm.TopicDetail) int {
	if moving, ok := m[topicPartition{topic.Topic, 0}]; ok {
		return moving.after
	}
	return len(topic.Partitions[0].Replicas)
}

// copies returns the size of the ISR below which a partition is under-replicated. As in Kafka, a
// move alone does not count.
func (m move) copies(p kadm.PartitionDetail) int {
	if m == (move{}) {
		return len(p.Replicas)
	}
	return min(m.before, m.after)
}
