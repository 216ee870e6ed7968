package adminclient

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// RetryInterval is the wait before retrying a request that got a retriable error.
const RetryInterval = 100 * time.Millisecond

// RetriesExhaustedError wraps the error of the last attempt that ended by itself.
type RetriesExhaustedError struct{ Last error }

func (e RetriesExhaustedError) Error() string { return e.Last.Error() }

func (e RetriesExhaustedError) Unwrap() error { return e.Last }

// Retry repeats request after retriable and network errors, for at most timeout. That covers a
// leader that is still starting, and a failover. An attempt that the timeout cuts off says nothing
// about the cause, so the result of the one before it is returned.
func Retry[R any](ctx context.Context, timeout time.Duration, request func(context.Context) (R, error)) (last R, lastErr error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		response, err := request(ctx)
		if lastErr != nil && errors.Is(Simplify(err), ErrTimedOut) {
			return last, lastErr
		}
		if _, unavailable := errors.AsType[*net.OpError](err); !unavailable && !kerr.IsRetriable(err) {
			return response, err
		}
		if errors.Is(err, kerr.LeaderNotAvailable) {
			err = ErrNoLeader
		}
		last, lastErr = response, RetriesExhaustedError{err}
		timer := time.NewTimer(RetryInterval)
		select {
		case <-ctx.Done():
			timer.Stop()
			return last, lastErr
		case <-timer.C:
		}
	}
}

// HedgeAfter is how long a request that any broker can serve waits before it is sent to another
// one.
const HedgeAfter = 500 * time.Millisecond

// Hedged repeats a read-only request every HedgeAfter and returns the first result. The client
// sends each attempt to the next broker, so a frozen or partitioned broker does not use up the
// deadline of ctx. request must return when its context ends.
func Hedged[R any](ctx context.Context, request func(context.Context) (R, error)) (R, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type outcome struct {
		result R
		err    error
	}
	first := make(chan outcome, 1)
	for {
		go func() {
			result, err := request(ctx)
			select {
			case first <- outcome{result, err}:
			default:
			}
		}()
		select {
		case o := <-first:
			return o.result, o.err
		case <-time.After(HedgeAfter):
		}
	}
}
