package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// fillTimeout limits the wait until the disk is full and every producer is rejected.
	// resumeTimeout limits the wait until every producer writes again after space is freed.
	fillTimeout               = 60 * time.Second
	resumeTimeout             = 20 * time.Second
	franzBuffered, franzBatch = 64, 64 << 10

	// pollInterval is the time between checks of a condition in await.
	pollInterval = 2 * time.Millisecond
)

// diskFault fills the disk and frees it again, in rounds.
type diskFault struct {
	*chaosTest
	producers  []*pacedProducer
	franz      *clients.Producer
	franzQuota quota
}

func newDiskFault(c *chaosTest) *diskFault {
	c.pool = rawproducer.NewPool(c.Harness, pacedConfig)
	return &diskFault{chaosTest: c}
}

func (d *diskFault) setUp(ctx context.Context) error {
	if err := d.startReady(ctx); err != nil {
		return err
	}
	if err := d.createTopic(ctx, "full", partitions); err != nil {
		return err
	}

	for i := range d.cfg.producers {
		p := newPacedProducer(d.chaosTest, int32(i))
		d.producers = append(d.producers, p)
		d.load.Add(p.run)
	}

	d.franz = &clients.Producer{Client: clients.Client{Title: clients.Franz}, Harness: d.Harness, Name: int32(d.cfg.producers), Partitions: d.Partitions}
	d.franz.Options.ClientOptions = verify.ClientOptions{
		Brokers: d.node.Addrs(), BatchBytes: franzBatch, Buffered: franzBuffered,
		RequestTimeout: produceTimeout, TimeoutOverhead: responseTimeout - produceTimeout, Backoff: backoff,
	}
	d.load.Add(func(ctx context.Context) { d.franz.Run(ctx, d.paceFranz) })

	// A full disk must not fail fetches, so a storage error is not retriable.
	d.consumer = harness.NewConsumer(d.Harness, harness.CodeNotLeader)
	return nil
}

// paceFranz sends to all partitions as much as the quota allows.
func (d *diskFault) paceFranz(ctx context.Context, send func(partition, size int)) {
	for rng := d.Rand(1 + d.cfg.producers); ctx.Err() == nil; {
		if d.franzQuota.take(1) == 0 {
			d.Backoff(ctx)
			continue
		}
		send(rng.IntN(partitions), rng.IntN(maxPacedPayload))
	}
}

// start uses small segments, so that a deletion frees space quickly.
func (d *diskFault) start() error {
	return d.startBroker("log.segment.bytes=1048576", "log.retention.check.interval.ms=500")
}

func (d *diskFault) inject(ctx context.Context) error {
	for i := range d.cfg.rounds {
		if err := d.round(ctx, i); err != nil {
			return fmt.Errorf("round %d: %w", i+1, err)
		}
	}
	return nil
}

// confirm verifies on separate connections that acknowledged batches are still deduplicated.
func (d *diskFault) confirm(ctx context.Context) error {
	for _, p := range d.producers {
		if err := d.dial().With(ctx, p.raw.VerifyAcked); err != nil {
			return err
		}
	}
	return nil
}

func (d *diskFault) report() {
	fmt.Fprintf(d.Out, "disk filled %d times, franz-go records %d\n", d.cfg.rounds, d.franz.Acknowledged.Load())
	if d.pool.Retriable.Load() == 0 {
		d.inconclusive("no batch was rejected")
	}
}

// await lets the workload run until cond returns true.
func (d *diskFault) await(ctx context.Context, timeout time.Duration, what string, cond func() bool) error {
	done, err := d.Poll(ctx, timeout, pollInterval, func() (bool, error) { return cond(), nil })
	if !done {
		return fmt.Errorf("wait for %s: %w:\n%s\n%s", what, cmp.Or(err, chaos.ErrTimeout), d.state(), d.broker().Output())
	}
	return nil
}

// state describes the free space and each producer's progress.
func (d *diskFault) state() string {
	free, total, err := d.disk.space()
	text := fmt.Sprintf("%s of %s free (%v)", mebibytes(free), mebibytes(total), err)
	for _, p := range d.producers {
		text += fmt.Sprintf("\nproducer %d to %v: %d stored (%v), %d consecutive rejections",
			p.name, p.partition, p.stored.Load(), &p.quota, p.consecutive.Load())
	}
	return text + fmt.Sprintf("\nfranz-go: %d stored (%v)", d.franz.Acknowledged.Load(), &d.franzQuota)
}
