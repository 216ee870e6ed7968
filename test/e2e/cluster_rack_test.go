//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// lastSource is the node ID from which franz-go has last read a batch.
type lastSource struct{ atomic.Int32 }

func (s *lastSource) OnFetchBatchRead(broker kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	s.Store(broker.NodeID)
}

// nearNode is the index of the node in rack "near".
const nearNode = 2

// rackConsumer is a franz-go consumer in rack "near", of a partition that nearNode follows.
type rackConsumer struct {
	*producer
	client *kgo.Client
	source lastSource
}

func startRackConsumer(t *testing.T) (*brokerproc.Cluster, *rackConsumer) {
	t.Helper()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Links: true, Set: []string{noLeaderRebalance}})
	terminate(t, c.Node(nearNode))
	noError(t, c.StartWith(nearNode, func(cfg *brokerproc.Config) { cfg.Rack = "near" }))
	awaitNodes(t, c)
	r := &rackConsumer{producer: newProducerOnCluster(t, c)}
	for r.connectToLeader(c) == nearNode {
		r.producer = newProducerOnCluster(t, c)
	}
	r.client = newFranz(t, c.Node(0), kgo.Rack("near"), kgo.ConsumeTopics(r.topic.Name), kgo.WithHooks(&r.source),
		kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.FetchMaxWait(200*time.Millisecond), kgo.MetadataMinAge(50*time.Millisecond))
	return c, r
}

// readFrom writes and reads one record at a time until one comes from node. The consumer must see
// each record once, and no error.
func (r *rackConsumer) readFrom(node int) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), waitTimeout)
	defer cancel()
	for r.source.Store(0); int(r.source.Load()) != node+1; {
		offset := r.next()
		r.store(0, batch.Sequence(offset), 1)
		fetches := r.client.PollFetches(ctx)
		if records := fetches.Records(); fetches.Err() != nil || len(records) != 1 || records[0].Offset != int64(offset) {
			r.t.Fatalf("waiting for node %d: poll = %+v, %v; want offset %d", node+1, records, fetches.Err(), offset)
		}
	}
}

// A consumer reads from the follower in its rack, from the leader while that follower is cut off,
// and from the follower again afterward.
func TestConsumerReadsFromFollowerInItsRack(t *testing.T) {
	t.Parallel()
	c, r := startRackConsumer(t)
	r.readFrom(nearNode)
	c.Links.Isolate(nearNode)
	r.readFrom(leaderOf(t, c, r.topic, nearNode))
	c.Links.Heal(nearNode)
	r.readFrom(nearNode)

	eventually(t, func() (bool, string) {
		const served = "oncemq_fetched_records_total"
		before := brokerMetric(t, c.Node(nearNode), served)
		got := runKcat(t, nil, "-C", "-e", "-q", "-b", c.Addr(0), "-t", r.topic.Name, "-X", "client.rack=near", "-f", ".")
		if len(got) != int(r.next()) {
			t.Fatalf("kcat read %d records, want %d", len(got), r.next())
		}
		read := brokerMetric(t, c.Node(nearNode), served) - before
		return read >= float64(len(got)), fmt.Sprintf("kcat read %v records from the follower", read)
	})
}

// A consumer stays at a follower that sleeps, and leaves one that is drained or removed.
func TestConsumerLeavesDrainedAndRemovedFollower(t *testing.T) {
	t.Parallel()
	c, r := startRackConsumer(t)
	r.readFrom(nearNode)
	eventually(t, func() (bool, string) {
		awake := brokerMetric(t, c.Node(nearNode), "oncemq_replicas_awake")
		return awake == 0, fmt.Sprintf("%v replicas are awake", awake)
	})
	r.readFrom(nearNode)

	leader := leaderOf(t, c, r.topic)
	mustRun(t, c.Node(leader), "", "node", "drain", fmt.Sprint(nearNode+1))
	r.readFrom(leader)
	mustRun(t, c.Node(leader), "", "node", "drain", fmt.Sprint(nearNode+1), "--cancel")
	r.readFrom(nearNode)

	var move kadm.AlterPartitionAssignmentsReq
	move.Assign(r.topic.Name, 0, []int32{int32(leader + 1), int32(2 - leader)})
	moved, err := kadm.NewClient(r.client).AlterPartitionAssignments(t.Context(), move)
	noError(t, errors.Join(err, moved.Error()))
	r.readFrom(leader)
}
