package sim

import (
	"context"
	"testing/synctest"
	"time"
)

// calls tracks the blocking calls into the product, each on its own goroutine. After every event,
// all of them are blocked or finished before the next event runs.
type calls struct {
	world   *world
	waiting []*call
}

type call struct {
	process  *process
	cancel   context.CancelFunc
	returned bool // written by the call's goroutine, read after synctest.Wait
	ended    func()
}

// begin starts a call in a process. Its context is canceled after limit, and ended runs after it
// returns.
func (c *calls) begin(p *process, limit time.Duration, make func(context.Context), ended func()) {
	ctx, cancel := context.WithCancel(context.Background())
	made := &call{process: p, cancel: cancel, ended: ended}
	c.waiting = append(c.waiting, made)
	go func() {
		make(ctx)
		made.returned = true
	}()
	synctest.Wait()
	c.world.after(limit, cancel)
	p.wake()
}

// cancel cancels the calls into a process that has exited.
func (c *calls) cancel(p *process) {
	for _, made := range c.waiting {
		if made.process == p {
			made.cancel()
		}
	}
}

// settle completes the calls that have returned, in start order.
func (c *calls) settle() {
	if len(c.waiting) == 0 {
		return
	}
	synctest.Wait()
	var still, over []*call
	for _, made := range c.waiting {
		if made.returned {
			over = append(over, made)
		} else {
			still = append(still, made)
		}
	}
	c.waiting = still
	for _, made := range over {
		made.cancel()
		made.ended()
	}
}
