//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The subjects of the row link-latency.
const leaderRead, followerRead, offsetCommit = "read from the leader", "read from a follower", "offset commit"

// commitGroups is enough consumer groups for every node to coordinate some. A commit can be faster
// on the node that leads the metadata group.
const commitGroups = 30

// inRoundTrips limits a subject's latency, in units of the round trips measured with its runs.
func inRoundTrips(name, subject, measure string, limit float64) target {
	return atMost(name, quotient(medianOf(subject, measure), medianOf(subject, roundTrip)), limit, "round trips")
}

// linkLatency measures the latencies of light loads on three nodes with delayed links.
func (s *session) linkLatency(ctx context.Context, v values) error {
	return s.withTopic(ctx, linkedNodes("auto.leader.rebalance.enable=false"), 1, nil, func(n *nodes, topic rawclient.Topic) error {
		e := n.endpoint()
		setRoundTrip(n.Links, replicas, shortTrip)
		readAfterLeader := func(step int) func(context.Context, time.Duration) (sample, error) {
			return func(ctx context.Context, trip time.Duration) (sample, error) {
				part, err := e.firstPartition(topicName)
				if err != nil {
					return nil, err
				}
				return s.readFrom(ctx, e, (int(part.Leader)-1+step)%replicas, trip)
			}
		}
		return s.alternate(ctx, v,
			withRoundTrip(ctx, leaderRead, shortTrip, readAfterLeader(0)),
			withRoundTrip(ctx, followerRead, shortTrip, readAfterLeader(1)),
			withRoundTrip(ctx, offsetCommit, shortTrip, func(ctx context.Context, trip time.Duration) (sample, error) {
				return s.commitOffsets(ctx, e, topic, trip)
			}))
	})
}

// readFrom measures produce and end-to-end latency with a consumer in the rack of a node.
func (s *session) readFrom(ctx context.Context, e endpoint, node int, trip time.Duration) (sample, error) {
	cfg := load{rate: 200, producers: 1, batchBytes: 16 << 10}.config(e, topicName, s.cfg.duration/4, s.cfg.duration)
	var source lastSource
	cfg.Mode, cfg.ClientOptions = bench.EndToEnd, []kgo.Opt{kgo.Rack(brokerproc.Rack(node)), kgo.WithHooks(&source)}
	r, err := measureOnce(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if id := int(source.Load()); id != node+1 {
		return nil, fmt.Errorf("the consumer read from node %d, want node %d", id, node+1)
	}
	got, err := delayedSample(r.Produce.Latency, trip)
	read, readErr := delayedSample(r.Consume.Latency, trip)
	if err := errors.Join(err, readErr); err != nil {
		return nil, err
	}
	got[readP50] = read[p50]
	return got, nil
}

// lastSource holds the ID of the broker from which a consumer read its latest batch.
type lastSource struct{ atomic.Int32 }

// OnFetchBatchRead implements kgo.HookFetchBatchRead.
func (s *lastSource) OnFetchBatchRead(broker kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	s.Store(broker.NodeID)
}

// commitOffsets measures commits to consumer groups without members, one commit at a time.
func (s *session) commitOffsets(ctx context.Context, e endpoint, topic rawclient.Topic, trip time.Duration) (sample, error) {
	client, err := e.newClient()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	commit := func(i int) error {
		partition := kmsg.NewOffsetCommitRequestTopicPartition()
		partition.Offset = int64(i)
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Group = fmt.Sprint("group-", i%commitGroups)
		req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic.Name, TopicID: topic.ID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{partition}}}
		resp, err := req.RequestWith(ctx, client)
		if err != nil {
			return fmt.Errorf("commit an offset: %w", err)
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}
	for i := range commitGroups { // finds the coordinators
		if err := commit(i); err != nil {
			return nil, err
		}
	}
	var times []float64
	for until := time.Now().Add(s.cfg.duration); len(times) < commitGroups || time.Now().Before(until); {
		started := time.Now()
		if err := commit(commitGroups + len(times)); err != nil {
			return nil, err
		}
		times = append(times, millis(time.Since(started)))
	}
	return delayedSample(bench.Latency{Count: int64(len(times)), MinMs: slices.Min(times), P50Ms: median(times)}, trip)
}
