package produce

import (
	"context"
	"slices"
	"sync"
)

// laneRoundsMax limits the running rounds of one lane, so that a stalled partition leaves half of
// its caller's Kafka clients to the others.
const laneRoundsMax = 8

// gatherer lets concurrent calls with the same key, a lane, share one round of work. A call on an
// idle lane starts a round at once, and the calls that arrive during it share the next one. Only a
// full round starts before its predecessor has ended. The zero value is ready for concurrent use.
type gatherer[K comparable, T any] struct {
	mu    sync.Mutex
	lanes map[K]*lane[T]
}

type lane[T any] struct {
	open    *round[T] // accepts items; may be nil
	queued  []*round[T]
	running int
}

type round[T any] struct {
	work work[T]
	// items are those of the calls that still wait.
	items  []*T
	room   int
	sealed bool
	cancel context.CancelFunc // nil until the round starts
	done   chan struct{}
}

// work is what a round does. It calls seal once, as late as it can, to get the items. ctx ends when
// no call waits for the round.
type work[T any] func(ctx context.Context, seal func() []*T)

// do adds item to a round whose sizes add up to at most limit, or that has only this item. It waits
// until the round or ctx ends, and reports whether the work has got the item. A round runs the work
// of its first call, so all calls with one key must pass equivalent work.
func (g *gatherer[K, T]) do(ctx context.Context, key K, item *T, size, limit int, w work[T]) (taken bool) {
	l, r := g.join(key, item, size, limit, w)
	select {
	case <-r.done:
		return true
	case <-ctx.Done():
	}

	g.mu.Lock()
	r.items = slices.DeleteFunc(r.items, func(other *T) bool { return other == item })
	taken = r.sealed
	last := len(r.items) == 0
	cancel := r.cancel
	if last {
		l.close(r)
		l.queued = slices.DeleteFunc(l.queued, func(other *round[T]) bool { return other == r })
	}
	g.mu.Unlock()

	// The last call to leave ends the work and waits for it, so that no goroutine outlives the
	// calls.
	if last && cancel != nil {
		cancel()
		<-r.done
	}
	return taken
}

func (g *gatherer[K, T]) join(key K, item *T, size, limit int, w work[T]) (*lane[T], *round[T]) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.lanes == nil {
		g.lanes = make(map[K]*lane[T])
	}
	l := g.lanes[key]
	if l == nil {
		l = new(lane[T])
		g.lanes[key] = l
	}

	r := l.open
	if r == nil || r.room < size {
		r = &round[T]{work: w, room: limit, done: make(chan struct{})}
		l.open = r
		l.queued = append(l.queued, r)
	}

	r.items = append(r.items, item)
	r.room -= size
	if r.room <= 0 {
		l.close(r)
	}
	g.advance(key, l)

	return l, r
}

// close keeps further items out of r.
func (l *lane[T]) close(r *round[T]) {
	if l.open == r {
		l.open = nil
	}
}

// advance starts the rounds whose turn has come, and removes an idle lane. It requires g.mu.
func (g *gatherer[K, T]) advance(key K, l *lane[T]) {
	for len(l.queued) > 0 {
		r := l.queued[0]
		full := r != l.open
		mayStart := l.running == 0 || full && l.running < laneRoundsMax
		if !mayStart {
			break
		}

		l.queued = slices.Delete(l.queued, 0, 1)
		l.running++

		// The round serves several calls, so it must not end with the context of one.
		var ctx context.Context
		ctx, r.cancel = context.WithCancel(context.Background())
		go g.run(ctx, key, l, r)
	}

	if l.running == 0 {
		delete(g.lanes, key)
	}
}

func (g *gatherer[K, T]) run(ctx context.Context, key K, l *lane[T], r *round[T]) {
	defer close(r.done)
	defer r.cancel()
	r.work(ctx, func() []*T {
		g.mu.Lock()
		defer g.mu.Unlock()
		l.close(r)
		r.sealed = true
		return slices.Clone(r.items)
	})

	g.mu.Lock()
	defer g.mu.Unlock()
	l.running--
	g.advance(key, l)
}
