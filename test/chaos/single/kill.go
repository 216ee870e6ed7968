package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// producerExpiry is the minimum time for which a partition keeps producer state. Expiry pauses
// while the broker is down, and the age of recovered state is only trusted a minute after a start.
// Idle producers therefore expire before the first kill, and later only if kills are far apart.
const producerExpiry = time.Second

// maxFullTime limits how long a small disk stays full, and maxFreeTime the time in between.
const maxFullTime, maxFreeTime = 300 * time.Millisecond, 700 * time.Millisecond

// killFault kills the broker again and again. With a small disk, it also fills that.
type killFault struct {
	*chaosTest
	rng       *rand.Rand
	producers []*rawproducer.Producer
	churns    []*churn
	killed    int // kills so far
	early     int // kills during startup

	// These channels signal kill points, without blocking: the acknowledgment of a new batch or of
	// its concurrent duplicate, and the response to DeleteRecords or DeleteTopics.
	acked, duplicateAcked, trimmed, deleted chan struct{}

	stats stats
}

// stats holds the counters that the producer pool does not have.
type stats struct {
	oneShots, trims, topics, fills, outOfSpace atomic.Int64
}

func newKillFault(c *chaosTest) *killFault {
	c.pool = newBurstPool(c)
	return &killFault{
		chaosTest:      c,
		rng:            c.Rand(0),
		acked:          make(chan struct{}),
		duplicateAcked: make(chan struct{}),
		trimmed:        make(chan struct{}),
		deleted:        make(chan struct{}),
	}
}

func (k *killFault) setUp(ctx context.Context) error {
	if err := k.startReady(ctx); err != nil {
		return err
	}

	for i := range k.cfg.topics {
		if err := k.createTopic(ctx, fmt.Sprint("kill-", i), k.cfg.partitions); err != nil {
			return err
		}
	}
	for i := range k.cfg.producers {
		p := newBurstProducer(k, int32(i))
		k.producers = append(k.producers, p)
		k.load.AddSender(func(ctx context.Context, stop <-chan struct{}) {
			p.Run(ctx, stop, func() int { return 0 })
		})
	}

	// The flood's partition comes after the producers, so that they do not write to it.
	if err := k.createTopic(ctx, "flood", 1); err != nil {
		return err
	}
	k.addSender(newFlood(k, int32(k.cfg.producers)).connection)

	for i := range k.cfg.churn {
		k.churns = append(k.churns, newChurn(k, i))
		k.addSender(k.churns[i].connection)
	}
	k.addSender(newTrimmer(k).connection)
	if k.disk != nil {
		k.load.AddSender(k.fillRepeatedly)
	}

	k.consumer = harness.NewConsumer(k.Harness, harness.CodeNotLeader, harness.CodeStorage)
	return nil
}

func (k *killFault) start() error {
	// The generation changes between the exit of the old process and the start of the new one, so a
	// connection that is opened and used within generation n leads to the process of generation n.
	k.pool.Generation.Add(1)

	// Small segments of a random size leave many snapshots to recover from.
	smallest := 128 << 10
	if k.disk != nil {
		smallest = 64 << 10
	}
	return k.startBroker(
		fmt.Sprintf("log.segment.bytes=%d", smallest<<k.rng.IntN(4)),
		fmt.Sprintf("log.segment.entries=%d", 100+k.rng.IntN(2000)),
		fmt.Sprintf("producer.id.expiration.ms=%d", producerExpiry.Milliseconds()),
		"producer.id.expiration.check.interval.ms=50",
	)
}

// fillRepeatedly fills the disk and frees it again until stop is closed.
func (k *killFault) fillRepeatedly(ctx context.Context, stop <-chan struct{}) {
	rng := k.Rand(5)
	for chaos.Rest(ctx, stop, chaos.UpTo(rng, maxFreeTime)) {
		if err := k.disk.fillWithBallast(0); err != nil {
			k.Violate("%v", err)
			return
		}
		k.stats.fills.Add(1)

		chaos.Rest(ctx, stop, chaos.UpTo(rng, maxFullTime))
		if err := k.disk.removeBallast(); err != nil {
			k.Violate("%v", err)
			return
		}
	}
}

// confirm has every producer resend its recent batches, and checks the topics that come and go.
func (k *killFault) confirm(ctx context.Context) error {
	for _, p := range k.producers {
		confirm := func(conn *rawclient.Client) error {
			if _, _, err := k.pool.InitProducerID(conn); err != nil {
				return err
			}
			return p.Confirm(conn)
		}
		if err := k.withRetries(ctx, fmt.Sprint("the recent batches of producer ", p.Name()), confirm); err != nil {
			return err
		}
	}

	for _, t := range k.churns {
		if err := k.withRetries(ctx, "the check of "+t.topic.Name, t.check); err != nil {
			return err
		}
	}
	return nil
}

// withRetries calls work with new connections until it succeeds, or there is a violation.
func (k *killFault) withRetries(ctx context.Context, what string, work func(*rawclient.Client) error) error {
	err := k.Await(ctx, what, func(ctx context.Context) error { return k.dial().With(ctx, work) })
	if errors.Is(err, harness.ErrViolated) {
		return nil // the log is still read back
	}
	return err
}

func (k *killFault) report() {
	fmt.Fprintf(k.Out, "kills %d (%d during startup), flood batches %d, record deletions %d, topic deletions %d\n",
		k.killed, k.early, k.stats.oneShots.Load(), k.stats.trims.Load(), k.stats.topics.Load())
	if k.disk == nil {
		return
	}

	fills := k.stats.fills.Load()
	rejected := k.stats.outOfSpace.Load()
	fmt.Fprintf(k.Out, "disk filled %d times, %d batches rejected as out of space\n", fills, rejected)
	if fills == 0 || rejected == 0 {
		k.inconclusive("no batch arrived while the disk was full")
	}
}
