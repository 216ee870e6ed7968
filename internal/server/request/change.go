package request

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// A request that changes something waits for its own timeout, but at most ChangeTimeoutMax.
// Parallel runs at most ParallelMax operations of one request at a time.
const (
	ChangeTimeoutMax = 5 * time.Minute
	ParallelMax      = 64
)

// ChangeContext returns the context for a request that changes something. It ends after
// timeoutMillis or at BeginStop. Without a positive timeout, Kafka starts the change and reports a
// timeout at once; this waits for Config.AutoCreateTimeout instead, because the change usually
// finishes before the client could ask again. The change gets as long after the client hangs up.
func (e *Env) ChangeContext(c *Call, timeoutMillis int32) (context.Context, context.CancelFunc) {
	timeout := time.Duration(timeoutMillis) * time.Millisecond
	if timeout <= 0 {
		timeout = e.Config.AutoCreateTimeout
	}
	ctx, cancel := context.WithTimeout(c.Ctx, min(timeout, ChangeTimeoutMax))
	aborted := c.Aborted
	go func() {
		select {
		case <-aborted:
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(e.Config.AutoCreateTimeout):
			cancel()
		case <-ctx.Done():
		}
	}()
	return untilStopped(ctx, cancel, c.Env.changeCtx)
}

// untilStopped makes ctx end when stop does.
func untilStopped(ctx context.Context, cancel context.CancelFunc, stop context.Context) (context.Context, context.CancelFunc) {
	release := context.AfterFunc(stop, cancel)
	return ctx, func() {
		release()
		cancel()
	}
}

// Parallel calls change for 0 to n-1, up to ParallelMax at a time, and waits for all calls. One
// slow operation thus does not use up the timeout of the others.
func Parallel(n int, change func(i int)) {
	var group sync.WaitGroup
	var started atomic.Int64
	for range min(n, ParallelMax) {
		group.Go(func() {
			for i := int(started.Add(1)) - 1; i < n; i = int(started.Add(1)) - 1 {
				change(i)
			}
		})
	}
	group.Wait()
}
