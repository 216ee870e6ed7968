package chaos

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/test/internal/harness"
)

// ErrTimeout is the error of Receive after its timeout.
var ErrTimeout = errors.New("timed out")

// Receive waits for a value. It fails after the timeout, at a violation, and when ctx is done.
func Receive[T any](ctx context.Context, r *Run, values <-chan T, timeout time.Duration) (none T, _ error) {
	select {
	case v := <-values:
		return v, nil
	case <-time.After(timeout):
		return none, ErrTimeout
	case <-r.Violated():
		return none, harness.ErrViolated
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

// WaitUnless lets the load run for d, or until an event. It fails at a violation, and when ctx is
// done.
func (r *Run) WaitUnless(ctx context.Context, d time.Duration, event <-chan struct{}) error {
	if _, err := Receive(ctx, r, event, d); !errors.Is(err, ErrTimeout) {
		return err
	}
	return nil
}

// Wait is WaitUnless without an event.
func (r *Run) Wait(ctx context.Context, d time.Duration) error { return r.WaitUnless(ctx, d, nil) }

// For returns Wait as a step, such as the one that holds a fault.
func (r *Run) For(d time.Duration) Step {
	return func(ctx context.Context) error { return r.Wait(ctx, d) }
}

// Poll waits until done returns true or an error. It returns false after the timeout, and otherwise
// fails as Wait does.
func (r *Run) Poll(ctx context.Context, timeout, interval time.Duration, done func() (bool, error)) (bool, error) {
	for start := time.Now(); ; {
		if ok, err := done(); ok || err != nil || time.Since(start) > timeout {
			return ok && err == nil, err
		}
		if err := r.Wait(ctx, interval); err != nil {
			return false, err
		}
	}
}

// AwaitGroup waits for the end of a group's goroutines. The timeout is a violation, so that the logs
// are still checked, which may show the reason.
func (r *Run) AwaitGroup(ctx context.Context, what string, group *sync.WaitGroup, timeout time.Duration) error {
	done := make(chan struct{})
	go func() {
		group.Wait()
		close(done)
	}()

	_, err := Receive(ctx, r, done, timeout)
	if errors.Is(err, ErrTimeout) {
		r.Violate("wait for %s: timed out after %v", what, timeout)
		return fmt.Errorf("wait for %s: %w", what, harness.ErrViolated)
	}
	return err
}

// InTime takes a step within r.Timeout.
func (r *Run) InTime(ctx context.Context, step Step) error {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	return step(ctx)
}

// Final is an error that a retry must not hide.
type Final struct{ Err error }

func (f Final) Error() string { return f.Err.Error() }

// Retry calls try until it succeeds or returns a Final error. After r.Timeout it returns the last
// error.
func (r *Run) Retry(ctx context.Context, what string, try Step) error {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()

	var last error
	for ; ctx.Err() == nil; r.Backoff(ctx) {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if final, is := errors.AsType[Final](err); is {
			return fmt.Errorf("wait for %s: %w", what, final.Err)
		}
		if last == nil || ctx.Err() == nil { // an interrupted attempt says less
			last = err
		}
	}
	return fmt.Errorf("wait for %s: %w", what, errors.Join(context.Cause(ctx), last))
}

// Await is Retry, but also gives up at a violation.
func (r *Run) Await(ctx context.Context, what string, check Step) error {
	return r.Retry(ctx, what, func(ctx context.Context) error {
		err := check(ctx)
		if err != nil && r.Err() != nil {
			return Final{fmt.Errorf("%w, while: %w", harness.ErrViolated, err)}
		}
		return err
	})
}
