//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The subjects of the rows that compare rates on three nodes.
const (
	undelayed = "OnceMQ, without delay"
	manySmall = "flat out, 100 partitions, 16 KiB batches"
	fewLarge  = "flat out, 6 partitions, 512 KiB batches"
)

// rebuildBytesPerSecond sets the size of the rebuilt replica, for each second of --duration.
const rebuildBytesPerSecond = 256 * mib

// withAndWithoutDelay alternates runs with a long round trip and with none.
func (s *session) withAndWithoutDelay(ctx context.Context, v values, run func(context.Context, time.Duration) (sample, error)) error {
	return s.alternate(ctx, v, withRoundTrip(ctx, oncemq, longTrip, run), withRoundTrip(ctx, undelayed, 0, run))
}

// linkProduce measures the rate of one partition. Its producers keep up to 40 MiB in flight, which
// permits 1.3 GiB/s at the long round trip.
func (s *session) linkProduce(ctx context.Context, v values) error {
	return s.withAndWithoutDelay(ctx, v, func(ctx context.Context, trip time.Duration) (sample, error) {
		return s.flatOutOnNewNodes(ctx, linkedNodes(), trip, load{partitions: 1, producers: 16, batchBytes: 512 << 10})
	})
}

// clusterBatches compares small batches on many partitions with batches that only the disk limits.
func (s *session) clusterBatches(ctx context.Context, v values) error {
	of := func(subject string, l load) contender {
		return contender{subject, func() (sample, error) {
			return s.flatOutOnNewNodes(ctx, clusterOf(replicas), 0, l)
		}}
	}
	return s.alternate(ctx, v, of(manySmall, wideLoad), of(fewLarge, load{partitions: 6, producers: 1, batchBytes: 512 << 10}))
}

// flatOutOnNewNodes measures a load on a cluster of its own, with a round trip if that has links.
func (s *session) flatOutOnNewNodes(ctx context.Context, cfg brokerproc.ClusterConfig, trip time.Duration, l load) (got sample, err error) {
	err = s.withTopic(ctx, cfg, l.partitions, nil, func(n *nodes, _ rawclient.Topic) error {
		if cfg.Links {
			setRoundTrip(n.Links, replicas, trip)
		}
		r, err := measureOnce(ctx, l.config(n.endpoint(), topicName, s.cfg.duration/4, s.cfg.duration))
		if err != nil {
			return err
		}
		got = sample{throughput: r.Produce.MiBPerSecond, cpuPerGiB: r.Brokers.CPUSecondsPerGiB, cpuShare: r.Brokers.CPUPercent}
		_, err = delayedSample(r.Produce.Latency, trip)
		return err
	})
	return got, err
}

// linkRebuild fills a partition with one replica, and measures the rate of adding a second.
func (s *session) linkRebuild(ctx context.Context, v values) error {
	return s.withNodes(ctx, linkedNodes(fmt.Sprint("replica.catchup.rate=", int64(1)<<40)), func(n *nodes) error {
		cfg := load{producers: 1, batchBytes: 512 << 10}.config(n.endpoint(), "", 0, 0)
		cfg.Partitions, cfg.ReplicationFactor, cfg.KeepTopic = 1, 1, true
		cfg.Records = int64(s.cfg.duration.Seconds() * rebuildBytesPerSecond / recordBytes)
		filled, err := measureOnce(ctx, cfg)
		if err != nil {
			return fmt.Errorf("fill the partition: %w", err)
		}
		return s.withAndWithoutDelay(ctx, v, func(ctx context.Context, trip time.Duration) (sample, error) {
			setRoundTrip(n.Links, replicas, trip)
			if err := n.checkRoundTrip(ctx, trip); err != nil {
				return nil, err
			}
			took, err := n.rebuild(ctx, filled.Topic)
			return sample{throughput: mebibytes(filled.Produce.Bytes) / took.Seconds()}, err
		})
	})
}

// checkRoundTrip fails if a replicated record is acknowledged in less than a round trip.
func (n *nodes) checkRoundTrip(ctx context.Context, trip time.Duration) error {
	cfg := load{rate: 100, producers: 1, batchBytes: 16 << 10}.config(n.endpoint(), "", 0, 200*time.Millisecond)
	cfg.Partitions = 1
	r, err := measureOnce(ctx, cfg)
	if err == nil {
		_, err = delayedSample(r.Produce.Latency, trip)
	}
	return err
}

// rebuild adds a second replica to a topic's only partition, and removes it again. It returns the
// time from the first MiB that the leader sent until the new replica was in the ISR.
func (n *nodes) rebuild(ctx context.Context, topic string) (took time.Duration, err error) {
	e := n.endpoint()
	part, err := e.firstPartition(topic)
	if err != nil {
		return 0, err
	}
	leader, learner := part.Leader, part.Leader%replicas+1
	atLeader := e.node(int(leader) - 1) // the leader is the first to know the ISR
	client, err := atLeader.newClient()
	if err != nil {
		return 0, err
	}
	defer client.Close()
	assign := func(ids ...int32) error {
		resp, err := kadm.NewClient(client).AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topic: {0: ids}})
		return errors.Join(err, resp.Error())
	}
	awaitInSync := func(want bool) error {
		return await(ctx, "the ISR to change", pollInterval, func() (bool, error) {
			part, err := atLeader.firstPartition(topic)
			return slices.Contains(part.ISR, learner) == want, err
		})
	}
	sent := func() int64 { return n.Links.Traffic(int(leader)-1, int(learner)-1).Bytes }

	// The transfer can begin before the response to the reassignment arrives.
	before, assigned := sent(), make(chan error, 1)
	starting, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		err := assign(leader, learner)
		if assigned <- err; err != nil {
			cancel()
		}
	}()
	err = await(starting, "the first MiB", time.Millisecond, func() (bool, error) { return sent() > before+mib, nil })
	started := time.Now()
	if err := errors.Join(<-assigned, err); err != nil {
		return 0, err
	}
	if err := awaitInSync(true); err != nil {
		return 0, err
	}
	took = time.Since(started)
	if err := assign(leader); err != nil {
		return 0, err
	}
	return took, errors.Join(awaitInSync(false), e.settle(ctx))
}
