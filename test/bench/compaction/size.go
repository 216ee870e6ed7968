package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/test/internal/targets"
)

const (
	endlessKeys, endlessValueBytes   = 1000, 16
	endlessBytesMax, endlessFilesMax = 64 * mib, 20
	killEvery                        = 20
	// recordBytes is the size of key and value in the parts disk and pass.
	recordBytes = 1 << 10
	// The part disk updates diskSteps times 1/diskStepDivisor of its keys, enough for two passes.
	diskSteps, diskStepDivisor = 18, 8
)

// endless updates few keys many times, with elections spread over the updates.
func (b *benchmark) endless(ctx context.Context) error {
	return b.withCompactedTopic(ctx, 3, nil, func(c *cluster) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		began, due, elected := time.Now(), make(chan struct{}), make(chan struct{})
		var elections atomic.Int64
		go func() {
			defer close(elected)
			for range due {
				if err := c.changeLeader(ctx, elections.Add(1)%killEvery == 0); err != nil {
					cancel(err)
				}
			}
		}()
		started := 0
		err := c.write(ctx, b.updates, endlessValueBytes, func(i int) int {
			for ; started < b.elections && (started+1)*b.updates <= (i+1)*(b.elections+1); started++ {
				due <- struct{}{}
			}
			return i % endlessKeys
		})
		close(due)
		<-elected
		if err = errors.Join(context.Cause(ctx), err); err != nil {
			return err
		}
		took := time.Since(began)
		u, err := c.atRest(ctx)
		if err != nil {
			return err
		}
		last, err := c.readBack(ctx, b.updates)
		for i := b.updates - endlessKeys; i < b.updates && err == nil; i++ {
			if got := last[i%endlessKeys]; got != i {
				err = fmt.Errorf("key %d ends with update %d, want %d", i%endlessKeys, got, i)
			}
		}
		if err != nil {
			return err
		}
		b.report.Add(u.Bytes <= endlessBytesMax && u.Files <= endlessFilesMax, "endless updates", "64 MiB and 20 files",
			"%d keys, %d updates and %d elections in %.0f s leave %.1f MiB in %d files",
			endlessKeys, b.updates, elections.Load(), took.Seconds(), float64(u.Bytes)/mib, u.Files)
		return nil
	})
}

// changeLeader causes an election, by a kill and restart or by a leadership transfer.
func (c *cluster) changeLeader(ctx context.Context, kill bool) error {
	var before kadm.PartitionDetail
	describe := func() (kadm.PartitionDetail, bool) {
		topics, err := c.admin.ListTopics(ctx, topicName)
		p, found := topics[topicName].Partitions[0]
		return p, err == nil && found && p.Leader > 0
	}
	err := targets.Await(ctx, "a leader with all replicas in sync", pollInterval, func() (ok bool, _ error) {
		before, ok = describe()
		return ok && len(before.ISR) == c.Nodes(), nil
	})
	if err == nil && kill {
		err = c.restart(ctx, before.Leader)
	}
	if err != nil {
		return err
	}
	at := slices.Index(before.Replicas, before.Leader) + 1
	rotated := slices.Concat(before.Replicas[at:], before.Replicas[:at])
	return targets.Await(ctx, "an election", pollInterval, func() (bool, error) {
		if !kill { // the next poll repeats what has failed
			_, _ = c.admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topicName: {0: rotated}})
			_, _ = c.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, kadm.TopicsSet{topicName: {0: {}}})
		}
		now, ok := describe()
		return ok && now.LeaderEpoch > before.LeaderEpoch, nil
	})
}

// restart kills the node with a broker ID and starts it again.
func (c *cluster) restart(ctx context.Context, id int32) error {
	cluster, err := c.admin.BrokerMetadata(ctx)
	for _, broker := range cluster.Brokers {
		if node := slices.Index(c.Addrs(), fmt.Sprintf("%s:%d", broker.Host, broker.Port)); broker.NodeID == id && node >= 0 {
			return errors.Join(c.Node(node).Kill(), c.Start(node), targets.AwaitReady(ctx, c.Cluster))
		}
	}
	return errors.Join(fmt.Errorf("broker %d is not listed", id), err)
}

// disk updates random keys in steps, and takes the largest size at rest between them.
func (b *benchmark) disk(ctx context.Context) error {
	return b.withCompactedTopic(ctx, 1, nil, func(c *cluster) error {
		keys, rng := b.liveMiB*mib/recordBytes, rand.New(rand.NewPCG(1, 2))
		if err := c.write(ctx, keys, recordBytes-keyBytes, func(i int) int { return i }); err != nil {
			return err
		}
		var largest int64
		for range diskSteps {
			if err := c.write(ctx, keys/diskStepDivisor, recordBytes-keyBytes, func(int) int { return rng.IntN(keys) }); err != nil {
				return err
			}
			u, err := c.atRest(ctx)
			if largest = max(largest, u.Bytes); err != nil {
				return err
			}
		}
		if last, err := c.readBack(ctx, keys+keys/diskStepDivisor*diskSteps); err != nil || len(last) != keys {
			return errors.Join(fmt.Errorf("read %d of %d keys", len(last), keys), err)
		}
		limit := int64(2*b.liveMiB*mib + 2*b.segmentBytes)
		b.report.Add(largest <= limit, "disk at rest", fmt.Sprintf("%d MiB, twice the live data and two segments", limit/mib),
			"at most %.1f MiB for %d MiB of keys and values", float64(largest)/mib, b.liveMiB)
		return nil
	})
}
