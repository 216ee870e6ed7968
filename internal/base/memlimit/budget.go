// Package memlimit bounds the memory that many goroutines hold together. It counts bytes, and allocates none.
//
// Whoever needs memory takes a Loan of a Budget first (Take waits, Some takes what is there), shrinks it when it knows better, and
// gives it back. A Budget is safe for concurrent use; a Loan belongs to one goroutine at a time.
//
// Invariants:
//
//  1. No more is lent than the bound.
//  2. Those who wait have their turns in the order of their arrival, and nobody passes them.
//  3. Everybody has a turn when loans come back: who wants more than the bound is lent all of it.
package memlimit

import (
	"slices"
	"sync"
)

// Budget bounds the bytes of one kind of memory. Whoever would exceed it waits, in the order of arrival.
type Budget struct {
	limit int64

	mu        sync.Mutex
	reserved  int64
	queue     []*waiter
	contended chan struct{} // closed as soon as somebody waits; nil: nobody wants to know
}

// turn is the place of somebody who waits.
type waiter struct {
	bytes   int64
	granted chan struct{} // closed when they are lent
}

// Loan is what was lent of a budget. The zero value holds nothing.
type Reservation struct {
	budget *Budget
	bytes  int64
}

// Bytes is how many the loan holds now.
func (l Reservation) Bytes() int64 { return l.bytes }

// From is the budget that has lent it; nil for the zero value.
func (l Reservation) Budget() *Budget { return l.budget }

// SetBound says how many bytes there are. It is called before anything is lent.
func (b *Budget) SetLimit(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit = bytes
}

// Bound is how many bytes there are.
func (b *Budget) Limit() int64 { return b.limit }

// Lent is how many of them are lent now.
func (b *Budget) Reserved() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reserved
}

// Waiting is how many wait for their turn now.
func (b *Budget) Waiters() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue)
}

// Take lends bytes, which may be less than 1. It waits as long as it takes, or until a channel is closed: then it lends
// nothing and says false. More than the budget has is taken for all of it, so that one alone always passes.
func (b *Budget) Reserve(bytes int64, aborted, stopping <-chan struct{}) (Reservation, bool) {
	if bytes <= 0 {
		return Reservation{}, true
	}
	l := Reservation{b, min(bytes, b.limit)}
	t := b.reserveOrEnqueue(l.bytes)
	if t == nil {
		return l, true
	}
	select {
	case <-t.granted:
		return l, true
	case <-aborted:
	case <-stopping:
	}
	b.dequeue(t)
	return Reservation{}, false
}

// join lends bytes at once, or returns a place in the queue.
func (b *Budget) reserveOrEnqueue(bytes int64) *waiter {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) == 0 && b.reserved+bytes <= b.limit {
		b.reserved += bytes
		return nil
	}
	t := &waiter{bytes, make(chan struct{})}
	b.queue = append(b.queue, t)
	if b.contended != nil {
		close(b.contended)
		b.contended = nil
	}
	return t
}

// leave gives up a place in the queue.
func (b *Budget) dequeue(t *waiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.queue, t); i >= 0 {
		b.queue = slices.Delete(b.queue, i, i+1)
	} else {
		b.reserved -= t.bytes // its turn came at the same moment
	}
	b.grant()
}

// call lends to those whose turn it is. The caller holds the lock.
func (b *Budget) grant() {
	for len(b.queue) > 0 && b.reserved+b.queue[0].bytes <= b.limit {
		b.reserved += b.queue[0].bytes
		close(b.queue[0].granted)
		b.queue[0] = nil
		b.queue = b.queue[1:]
	}
}

// Some lends up to bytes without waiting: at most half of what is left, so that something always is, and nothing while
// others wait.
func (b *Budget) ReserveUpTo(bytes int64) Reservation {
	if bytes <= 0 {
		return Reservation{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) > 0 {
		return Reservation{}
	}
	l := Reservation{b, min(bytes, (b.limit-b.reserved)/2)}
	b.reserved += l.bytes
	return l
}

// Scarce says that somebody waits, or soon will.
func (b *Budget) NearLimit() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue) > 0 || b.reserved > b.limit/4*3
}

// Crowded returns a channel that is closed as soon as somebody waits.
func (b *Budget) Contended() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.contended == nil {
		b.contended = make(chan struct{})
	}
	if c := b.contended; len(b.queue) > 0 {
		close(c)
		b.contended = nil
		return c
	}
	return b.contended
}

// Shrink gives back all but bytes. It never asks for more.
func (l *Reservation) Shrink(bytes int64) {
	back := l.bytes - max(bytes, 0)
	if back <= 0 {
		return
	}
	l.bytes -= back
	l.budget.mu.Lock()
	defer l.budget.mu.Unlock()
	l.budget.reserved -= back
	l.budget.grant()
}

// GiveBack gives all back. A further time does nothing.
func (l *Reservation) Release() {
	l.Shrink(0)
}
