// Package turns shares a limited resource among owners, such as principals or addresses, so that a
// busy or slow owner delays mostly itself.
//
// Invariants:
//
//  1. The owners together never hold more than the limit.
//  2. An owner holds at most half of the limit, unless that is a single turn.
//  3. The last quarter of the limit is for owners that hold less than a sixteenth.
//  4. The waiting owner that holds least goes first. Each owner's turns are in arrival order.
package turns

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
)

// Queue gives turns to the owners that K identifies. It is safe for concurrent use. Its users must
// limit the number of waiters.
type Queue[K comparable] struct {
	limit  int64
	report func(sharedlimit.Event) // or nil

	mu      sync.Mutex
	held    int64
	owners  map[K]*owner // those that hold or wait
	waiting []*owner     // least recently served first
}

type owner struct {
	held    int64
	waiters []*waiter
}

type waiter struct {
	amount  int64
	granted chan struct{}
}

// New returns a Queue for limit units of a resource.
func New[K comparable](limit int64) *Queue[K] {
	return &Queue[K]{limit: max(limit, 1), owners: make(map[K]*owner)}
}

// Reporting makes q call report, if that is not nil, when a wait reaches its deadline. It must be
// called before Take, and returns q.
func (q *Queue[K]) Reporting(report func(sharedlimit.Event)) *Queue[K] {
	q.report = report
	return q
}

// Take waits until key may hold amount, which is capped at the limit. It fails only if ctx ends.
// release is idempotent.
func (q *Queue[K]) Take(ctx context.Context, key K, amount int64) (release func(), err error) {
	w := &waiter{min(max(amount, 1), q.limit), make(chan struct{})}
	q.join(key, w)
	select {
	case <-w.granted:
		return sync.OnceFunc(func() { q.leave(key, w) }), nil
	case <-ctx.Done():
		q.leave(key, w)
		if q.report != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			q.report(q.rejection(key))
		}
		return nil, ctx.Err()
	}
}

func (q *Queue[K]) rejection(claimant K) sharedlimit.Event {
	q.mu.Lock()
	defer q.mu.Unlock()

	var held sharedlimit.Ledger[string]
	for key, o := range q.owners {
		held.Add(fmt.Sprint(key), o.held)
	}
	return held.Rejection(sharedlimit.HTTPRequests, fmt.Sprint(claimant))
}

// Allowance returns the largest turn that leaves as much to the other owners.
func (q *Queue[K]) Allowance() int64 { return q.limit / 2 }

// Contended reports whether any owner is waiting.
func (q *Queue[K]) Contended() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) > 0
}

func (q *Queue[K]) join(key K, w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	o := q.owners[key]
	if o == nil {
		o = new(owner)
		q.owners[key] = o
	}
	if len(o.waiters) == 0 {
		q.waiting = append(q.waiting, o)
	}
	o.waiters = append(o.waiters, w)
	q.grant()
}

// leave ends a turn, or the wait for it.
func (q *Queue[K]) leave(key K, w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	o := q.owners[key]
	select {
	case <-w.granted:
		o.held, q.held = o.held-w.amount, q.held-w.amount
	default:
		o.waiters = without(o.waiters, w)
		if len(o.waiters) == 0 {
			q.waiting = without(q.waiting, o)
		}
	}
	if o.held == 0 && len(o.waiters) == 0 {
		delete(q.owners, key)
	}
	q.grant()
}

// grant serves the waiters whose turn has come. It requires q.mu.
func (q *Queue[K]) grant() {
	for q.held < q.limit {
		var next *owner
		for _, o := range q.waiting {
			if (next == nil || o.held < next.held) && q.withinAllowance(o, o.waiters[0].amount) {
				next = o
			}
		}
		if next == nil || q.held+next.waiters[0].amount > q.limit {
			return
		}
		w := next.waiters[0]
		next.held, q.held = next.held+w.amount, q.held+w.amount
		next.waiters, q.waiting = next.waiters[1:], without(q.waiting, next)
		if len(next.waiters) > 0 {
			q.waiting = append(q.waiting, next)
		}
		close(w.granted)
	}
}

func (q *Queue[K]) withinAllowance(o *owner, amount int64) bool {
	return o.held == 0 || o.held+amount <= q.Allowance() && (o.held < q.limit/16 || q.held+amount <= q.limit/4*3)
}

func without[T comparable](list []T, item T) []T {
	i := slices.Index(list, item)
	return slices.Delete(list, i, i+1)
}
