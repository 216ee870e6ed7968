package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// abortTimeout is how long aborted connections get to exit. Only one that is blocked on a partition
// takes that long.
const abortTimeout = time.Second

// connections is the set of open connections of one Serve call.
type connections struct {
	mu      sync.Mutex
	open    map[*connection]struct{}
	running sync.WaitGroup
	// ticks is the reaper's clock. It starts at 1.
	ticks atomic.Int64
}

func newConnections() *connections {
	g := &connections{open: make(map[*connection]struct{})}
	g.ticks.Store(1)
	return g
}

// start runs c and reports true, unless limit connections are already open.
func (g *connections) start(c *connection, limit int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.open) >= limit {
		return false
	}
	g.open[c] = struct{}{}
	g.running.Go(func() {
		c.run()
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.open, c)
	})
	return true
}

// each calls f for every open connection and returns their number. f must not block.
func (g *connections) each(f func(*connection)) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.open {
		f(c)
	}
	return len(g.open)
}

// stop closes all connections; start must not be called again. It returns how many were aborted
// after timeout or once abort is closed, and how many of those are still blocked on a partition.
func (g *connections) stop(timeout time.Duration, abort <-chan struct{}, abortHandlers context.CancelFunc) (aborted, waiting int) {
	ended := make(chan struct{})
	go func() {
		g.running.Wait()
		close(ended)
	}()
	g.each((*connection).stopReading)
	if wait(ended, abort, timeout) {
		return 0, 0
	}
	abortHandlers()
	aborted = g.each(func(c *connection) { c.abort(quiet(errServerStopping)) })
	if !wait(ended, nil, abortTimeout) {
		waiting = g.each(func(*connection) {})
	}
	return aborted, waiting
}

// wait reports whether done is closed within timeout and before abort, which may be nil.
func wait(done, abort <-chan struct{}, timeout time.Duration) bool {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-abort:
		return false
	case <-timer.C:
		return false
	}
}
