package panics

import (
	"sync"
	"sync/atomic"
)

// Group is a sync.WaitGroup for the read-only workers of one request. A worker's panic becomes a
// panic of Wait, so the request never goes on with a partial result. The zero value is ready to use.
type Group struct {
	workers sync.WaitGroup
	first   atomic.Pointer[Panic]
}

// Go calls f on a new goroutine. f must not wait for another worker's result.
func (g *Group) Go(f func()) {
	g.workers.Go(func() { g.first.CompareAndSwap(nil, Catch(f)) })
}

// Wait waits for all workers, and then continues the first panic among them.
func (g *Group) Wait() {
	g.workers.Wait()
	if p := g.first.Load(); p != nil {
		panic(p)
	}
}
