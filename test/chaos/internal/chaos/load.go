package chaos

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

// Sender is a client that returns when stop is closed and all its requests have a response, or when
// ctx is done.
type Sender func(ctx context.Context, stop <-chan struct{})

// Load is the clients that run while faults are injected.
type Load struct {
	senders []Sender
	others  []func(context.Context)
}

// AddSender adds a client whose last responses the run waits for.
func (l *Load) AddSender(send Sender) { l.senders = append(l.senders, send) }

// Add adds a client that returns when ctx is done.
func (l *Load) Add(run func(context.Context)) { l.others = append(l.others, run) }

// UnderLoad calls faults while the load runs. Once the load has ended it calls verify, unless faults
// has failed for a reason other than a violation.
func (r *Run) UnderLoad(ctx context.Context, load *Load, faults, verify Step) error {
	loading, cancel := context.WithCancel(ctx)
	stop := make(chan struct{})
	var senders, others sync.WaitGroup
	for _, send := range load.senders {
		senders.Go(func() { send(loading, stop) })
	}
	for _, run := range load.others {
		others.Go(func() { run(loading) })
	}

	err := faults(loading)
	close(stop)
	if err == nil {
		err = r.AwaitGroup(loading, "the last responses", &senders, r.Timeout)
	}
	cancel()
	senders.Wait()
	others.Wait()

	if err != nil && !errors.Is(err, harness.ErrViolated) {
		return err
	}
	if failed := verify(ctx); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}

// AwaitConfirmed waits until a number of raw producers have confirmed their recent batches in the
// pool's present generation.
func (r *Run) AwaitConfirmed(ctx context.Context, pool *rawproducer.Pool, producers int) error {
	for producers > 0 {
		generation, err := Receive(ctx, r, pool.CaughtUp, r.Timeout)
		if err != nil {
			return fmt.Errorf("wait for %d producers to confirm their recent batches: %w", producers, err)
		}
		if generation == pool.Generation.Load() {
			producers--
		}
	}
	return nil
}

// ReadBackAll adds the log of each partition to its history. It retries with new connections until
// it gets one to the partition's leader.
func (r *Run) ReadBackAll(ctx context.Context, dial func(partition int) harness.Dialer) error {
	for i, p := range r.Partitions {
		err := r.Retry(ctx, "the log of "+p.String(), func(ctx context.Context) error {
			return dial(i).With(ctx, func(conn *rawclient.Client) error { return r.ReadBack(conn, p) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Report prints the result of a history check, and fails the run if that has found a violation.
func (r *Run) Report(result history.Result) {
	fmt.Fprintln(r.Out, result)
	if !result.OK() {
		r.Fail("history check failed")
	}
}

// Stopped reports whether a sender must stop.
func Stopped(ctx context.Context, stop <-chan struct{}) bool {
	select {
	case <-stop:
		return true
	default:
		return ctx.Err() != nil
	}
}

// Rest waits for d, and reports whether a sender may go on.
func Rest(ctx context.Context, stop <-chan struct{}, d time.Duration) bool {
	delay.SleepUnless(ctx, d, stop)
	return !Stopped(ctx, stop)
}

// Every calls send at once, and then at each tick until the sender must stop.
func Every(ctx context.Context, stop <-chan struct{}, interval time.Duration, send func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for {
		send()
		select {
		case <-ticker.C:
		case <-stop:
		case <-ctx.Done():
		}
		if Stopped(ctx, stop) {
			return
		}
	}
}
