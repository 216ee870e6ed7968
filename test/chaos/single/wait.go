package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/oncemq/oncemq/test/internal/harness"
)

var errTimeout = errors.New("timed out")

// await waits for a value. It fails on timeout, a violation, an unexpected broker exit or
// cancellation.
func await[T any](ctx context.Context, c *chaosTest, values <-chan T, timeout time.Duration) (T, error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	var none T
	select {
	case v := <-values:
		return v, nil
	case <-timer.C:
		return none, errTimeout
	case <-c.Violated():
		return none, harness.ErrViolated
	case <-c.Broker.Done():
		return none, fmt.Errorf("broker exited unexpectedly:\n%s", c.Broker.Output())
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// awaitGroup is await for the end of a group's goroutines.
func (c *chaosTest) awaitGroup(ctx context.Context, group *sync.WaitGroup, timeout time.Duration) error {
	done := make(chan struct{})
	go func() {
		group.Wait()
		close(done)
	}()

	_, err := await(ctx, c, done, timeout)
	return err
}

// runFor lets the workload run for limit, or until event, which may be nil. It fails as await does,
// except on the timeout.
func (c *chaosTest) runFor(ctx context.Context, limit time.Duration, event <-chan struct{}) error {
	if _, err := await(ctx, c, event, limit); !errors.Is(err, errTimeout) {
		return err
	}
	return nil
}

// pause waits for a random time below limit. It returns false if stop is closed or ctx is done
// first.
func pause(ctx context.Context, stop <-chan struct{}, rng *rand.Rand, limit time.Duration) bool {
	select {
	case <-time.After(time.Duration(rng.Int64N(int64(limit)))):
		return true
	case <-stop:
	case <-ctx.Done():
	}
	return false
}
