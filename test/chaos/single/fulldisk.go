package main

import (
	"context"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// fillTimeout limits the wait until the disk is full and every producer is rejected.
	// resumeTimeout limits the wait until every producer writes again after space is freed.
	fillTimeout   = 60 * time.Second
	resumeTimeout = 20 * time.Second
	// pollInterval is the time between checks of a condition in await.
	pollInterval = 2 * time.Millisecond
)

// diskFault fills the disk and frees it again, in rounds.
type diskFault struct {
	*chaosTest
	producers []*pacedProducer
	franz     *franz
}

func newDiskFault(c *chaosTest) *diskFault {
	c.pool = rawproducer.NewPool(c.Harness, pacedConfig)
	return &diskFault{chaosTest: c}
}

func (d *diskFault) setUp(ctx context.Context) (err error) {
	if err := d.startReady(ctx); err != nil {
		return err
	}
	if err := d.createTopic(ctx, "full", partitions); err != nil {
		return err
	}

	for i := range d.cfg.producers {
		p := newPacedProducer(d.chaosTest, int32(i))
		d.producers = append(d.producers, p)
		d.paced = append(d.paced, p.run)
	}
	if d.franz, err = newFranz(d.chaosTest, int32(d.cfg.producers)); err != nil {
		return err
	}
	d.paced = append(d.paced, d.franz.run)

	// A full disk must not fail fetches, so a storage error is not retriable.
	d.consumer = harness.NewConsumer(d.Harness, harness.CodeNotLeader)
	return nil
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
		if err := d.withConn(ctx, p.raw.VerifyAcked); err != nil {
			return err
		}
	}
	return nil
}

func (d *diskFault) report() (missing []string) {
	fmt.Fprintf(d.Out, "disk filled %d times, franz-go records %d\n", d.cfg.rounds, d.franz.stored.Load())
	if d.pool.Retriable.Load() == 0 {
		return []string{"no batch was rejected"}
	}
	return nil
}

// await lets the workload run until cond returns true.
func (d *diskFault) await(ctx context.Context, timeout time.Duration, what string, cond func() bool) error {
	for start := time.Now(); !cond(); {
		if time.Since(start) > timeout {
			return fmt.Errorf("wait for %s: %w after %v:\n%s\n%s",
				what, errTimeout, timeout, d.state(), d.Broker.Output())
		}
		if err := d.runFor(ctx, pollInterval, nil); err != nil {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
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
	return text + fmt.Sprintf("\nfranz-go: %d stored (%v)", d.franz.stored.Load(), &d.franz.quota)
}
