package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// maxLoad limits the time under load before a kill, unless --duration is set. firstLoad is added
// before the first kill, so that producers expire.
const maxLoad, firstLoad = 500 * time.Millisecond, 2 * producerExpiry

// killPoint is the point at which the broker is killed.
type killPoint string

const (
	anyTime  killPoint = "under load"
	afterAck killPoint = "right after an ack" // acknowledged data must survive
	// of a retry sent while the original was in flight
	afterRetry killPoint = "right after a duplicate's ack"
	afterTrim  killPoint = "right after records were deleted"
	// its files are removed in the background
	afterDelete      killPoint = "right after a topic was deleted"
	duringShutdown   killPoint = "during graceful shutdown"
	duringStartup    killPoint = "during startup"       // including recovery
	killPointTimeout           = 100 * time.Millisecond // limit on the wait for a kill point
	// limit on the time between SIGTERM and SIGKILL
	maxShutdownDelay = 20 * time.Millisecond
)

// nextKillPoint picks the next kill point. The first kill is always under load, so that later
// starts have something to recover.
func (k *killFault) nextKillPoint() killPoint {
	moments := []killPoint{
		anyTime, anyTime, afterAck, afterRetry, afterTrim, afterDelete, duringShutdown, duringStartup, duringStartup,
	}
	if k.killed == 0 {
		return anyTime
	}
	return moments[k.rng.IntN(len(moments))]
}

// inject kills and restarts the broker --kills times.
func (k *killFault) inject(ctx context.Context) error {
	end := time.Now().Add(k.cfg.duration)
	for k.killed < k.cfg.kills {
		when := k.nextKillPoint()
		delay := k.nextDelay(when, end)

		if when == duringStartup {
			k.early++
		} else if err := k.awaitCaughtUp(ctx); err != nil {
			return err
		}
		if err := k.awaitKillPoint(ctx, when, delay); err != nil {
			return err
		}

		if err := k.kill(when); err != nil {
			return err
		}
		k.killed++
		fmt.Fprintf(k.Out, "kill %d/%d %s, after %v: %d batches acknowledged, %d resent, last startup %v\n",
			k.killed, k.cfg.kills, when, rounded(delay), k.pool.Batches.Load(), k.pool.Resent.Load(),
			rounded(k.startupTimes[len(k.startupTimes)-1]))

		if err := k.start(); err != nil {
			return err
		}
	}
	return k.awaitCaughtUp(ctx)
}

// nextDelay picks the time before the next kill point. With --duration, the remaining kills are
// spread over the time until end.
func (k *killFault) nextDelay(when killPoint, end time.Time) time.Duration {
	delay := chaos.UpTo(k.rng, maxLoad)
	if k.killed == 0 {
		delay += firstLoad
	}

	switch {
	case when == duringStartup:
		median, _ := k.startups()
		return chaos.UpTo(k.rng, median)
	case k.cfg.duration > 0:
		mean := float64(time.Until(end)) / float64(k.cfg.kills-k.killed)
		return max(delay, time.Duration(2*k.rng.Float64()*mean))
	}
	return delay
}

// awaitKillPoint lets the workload run for delay and then waits for the kill point.
func (k *killFault) awaitKillPoint(ctx context.Context, when killPoint, delay time.Duration) error {
	if err := k.Wait(ctx, delay); err != nil {
		return err
	}

	events := map[killPoint]chan struct{}{
		afterAck: k.acked, afterRetry: k.duplicateAcked, afterTrim: k.trimmed, afterDelete: k.deleted,
	}
	if event := events[when]; event != nil {
		return k.WaitUnless(ctx, killPointTimeout, event)
	}
	return nil
}

// kill sends SIGKILL, preceded by SIGTERM for duringShutdown.
func (k *killFault) kill(when killPoint) error {
	if when == duringShutdown {
		if err := k.broker().Signal(syscall.SIGTERM); err != nil {
			return err
		}
		delay.SleepUnless(context.Background(), chaos.UpTo(k.rng, maxShutdownDelay), k.broker().Done())
	}
	return k.broker().Kill()
}

// awaitCaughtUp waits until the broker is ready and has confirmed every producer's recent batches.
func (k *killFault) awaitCaughtUp(ctx context.Context) error {
	if err := k.awaitReady(ctx); err != nil {
		return err
	}
	return k.AwaitConfirmed(ctx, k.pool, k.cfg.producers)
}
