//go:build linux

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
)

const (
	endlessKeys, endlessValueBytes = 1000, 16
	killEvery                      = 20
	// The row disk updates diskSteps times 1/diskStepDivisor of its keys, enough for two passes.
	diskSteps, diskStepDivisor = 18, 8
)

// endless updates few keys many times, with elections spread over the updates.
func (b *compactionSuite) endless(s *session, ctx context.Context, v values) error {
	return b.withCompactedTopic(s, ctx, 3, nil, func(c *compacted) error {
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
		size, err := c.atRest(ctx)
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
		size[elapsedTime], size["elections"] = took.Seconds(), float64(elections.Load())
		s.record(v, oncemq, size)
		return nil
	})
}

// changeLeader causes an election, by a kill and restart or by a leadership transfer.
func (c *compacted) changeLeader(ctx context.Context, kill bool) error {
	var before kadm.PartitionDetail
	describe := func() (kadm.PartitionDetail, bool) {
		topics, err := c.admin.ListTopics(ctx, topicName)
		p, found := topics[topicName].Partitions[0]
		return p, err == nil && found && p.Leader > 0
	}
	err := await(ctx, "a leader with all replicas in sync", pollInterval, func() (ok bool, _ error) {
		before, ok = describe()
		return ok && len(before.ISR) == c.Nodes(), nil
	})
	if err == nil && kill {
		node := int(before.Leader) - 1
		err = errors.Join(c.Node(node).Kill(), c.start(ctx, node))
	}
	if err != nil {
		return err
	}
	at := slices.Index(before.Replicas, before.Leader) + 1
	rotated := slices.Concat(before.Replicas[at:], before.Replicas[:at])
	return await(ctx, "an election", pollInterval, func() (bool, error) {
		if !kill { // the next poll repeats what has failed
			_, _ = c.admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topicName: {0: rotated}})
			_, _ = c.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, kadm.TopicsSet{topicName: {0: {}}})
		}
		now, ok := describe()
		return ok && now.LeaderEpoch > before.LeaderEpoch, nil
	})
}

// disk updates random keys in steps, and takes the largest size at rest between them.
func (b *compactionSuite) disk(s *session, ctx context.Context, v values) error {
	return b.withCompactedTopic(s, ctx, 1, nil, func(c *compacted) error {
		keys, rng := b.liveMiB*mib/recordBytes, rand.New(rand.NewPCG(1, 2))
		if err := c.write(ctx, keys, recordBytes-keyBytes, func(i int) int { return i }); err != nil {
			return err
		}
		largest := sample{}
		for range diskSteps {
			if err := c.write(ctx, keys/diskStepDivisor, recordBytes-keyBytes, func(int) int { return rng.IntN(keys) }); err != nil {
				return err
			}
			size, err := c.atRest(ctx)
			if err != nil {
				return err
			}
			largest.raiseTo(size)
		}
		if last, err := c.readBack(ctx, keys+keys/diskStepDivisor*diskSteps); err != nil || len(last) != keys {
			return errors.Join(fmt.Errorf("read %d of %d keys", len(last), keys), err)
		}
		s.record(v, oncemq, largest)
		return nil
	})
}
