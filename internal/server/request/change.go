package request

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// What creates or deletes something waits for it as long as the request says, but no longer than changeTimeoutMax. Of the
// things that one request deletes, changesAtOnce are waited for at a time.
const (
	ChangeTimeoutMax = 5 * time.Minute
	ParallelMax      = 64
)

// within returns the context of a request that changes something and may take so long. Kafka would begin and report a
// timeout at once when it names no time; here it is over sooner than the client can ask again.
func (e *Env) ChangeContext(c *Call, timeoutMillis int32) (context.Context, context.CancelFunc) {
	timeout := time.Duration(timeoutMillis) * time.Millisecond
	if timeout <= 0 {
		timeout = e.Config.AutoCreateTimeout
	}
	ctx, cancel := context.WithTimeout(c.Ctx, min(timeout, ChangeTimeoutMax))
	return untilStopped(ctx, cancel, c.Env.changeCtx)
}

// untilStopped has a context end with stop as well.
func untilStopped(ctx context.Context, cancel context.CancelFunc, stop context.Context) (context.Context, context.CancelFunc) {
	release := context.AfterFunc(stop, cancel)
	return ctx, func() {
		release()
		cancel()
	}
}

// each calls change for 0 to n-1, some at a time, so that one that has to wait does not use up the time of the others.
func Parallel(n int, change func(i int)) {
	var group sync.WaitGroup
	var begun atomic.Int64
	for range min(n, ParallelMax) {
		group.Go(func() {
			for i := int(begun.Add(1)) - 1; i < n; i = int(begun.Add(1)) - 1 {
				change(i)
			}
		})
	}
	group.Wait()
}
