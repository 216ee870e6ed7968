// Package memlimit limits the memory that many goroutines hold together. It only counts bytes and
// does not allocate them.
//
// A goroutine obtains a Reservation from a Budget, shrinks it once it knows its real need, and
// releases it. A Budget is safe for concurrent use; a Reservation belongs to one goroutine at a
// time.
//
// Invariants:
//
//  1. The reserved bytes never exceed the limit.
//  2. Waiters are served in arrival order, and no reservation overtakes them.
//  3. Every waiter is served once reservations are released: a request above the limit gets the
//     whole budget.
package memlimit

import (
	"slices"
	"sync"
)

// Budget limits the bytes of one kind of memory. Call SetLimit before use.
type Budget struct {
	limit int64

	mu        sync.Mutex
	reserved  int64
	queue     []*waiter
	contended chan struct{} // closed when a goroutine starts waiting; nil until Contended is called
}

// waiter is a queued reservation.
type waiter struct {
	bytes   int64
	granted chan struct{} // closed once the bytes are reserved
}

// Reservation is a part of a Budget. The zero value holds nothing.
type Reservation struct {
	budget *Budget
	bytes  int64
}

// Bytes returns the number of bytes currently held.
func (l Reservation) Bytes() int64 { return l.bytes }

// Budget returns the budget that the reservation came from, or nil for the zero value.
func (l Reservation) Budget() *Budget { return l.budget }

// SetLimit sets the limit in bytes. It must be called before the first reservation.
func (b *Budget) SetLimit(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit = bytes
}

// Limit returns the limit in bytes.
func (b *Budget) Limit() int64 { return b.limit }

// Reserved returns the number of bytes currently reserved.
func (b *Budget) Reserved() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.reserved
}

// Waiters returns the number of goroutines blocked in Reserve.
func (b *Budget) Waiters() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue)
}

// Reserve blocks until bytes are available. If either channel is closed first, it reserves nothing
// and returns false. A request above the limit is capped at the limit, so that it can always
// proceed alone. A request for 0 or fewer bytes succeeds at once.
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

// reserveOrEnqueue reserves bytes and returns nil, or queues a waiter.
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

// dequeue cancels a waiter.
func (b *Budget) dequeue(t *waiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.queue, t); i >= 0 {
		b.queue = slices.Delete(b.queue, i, i+1)
	} else {
		b.reserved -= t.bytes // granted concurrently
	}
	b.grant()
}

// grant serves the waiters that now fit. The caller holds b.mu.
func (b *Budget) grant() {
	for len(b.queue) > 0 && b.reserved+b.queue[0].bytes <= b.limit {
		b.reserved += b.queue[0].bytes
		close(b.queue[0].granted)
		b.queue[0] = nil
		b.queue = b.queue[1:]
	}
}

// ReserveUpTo reserves at most bytes without blocking. It takes at most half of what is free, so
// that some always remains, and nothing while others wait.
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

// ReserveBelow reserves bytes if nobody waits and the reserved total stays within ceiling. It does
// not block. A request for 0 or fewer bytes succeeds.
func (b *Budget) ReserveBelow(bytes, ceiling int64) (Reservation, bool) {
	if bytes <= 0 {
		return Reservation{}, true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) > 0 || b.reserved+bytes > min(ceiling, b.limit) {
		return Reservation{}, false
	}
	b.reserved += bytes
	return Reservation{b, bytes}, true
}

// NearLimit reports whether a goroutine is waiting or more than three quarters are reserved.
func (b *Budget) NearLimit() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue) > 0 || b.reserved > b.limit/4*3
}

// Contended returns a channel that is closed as soon as a goroutine is waiting.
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

// Shrink reduces the reservation to bytes. It never grows it.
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

// Release frees the whole reservation. It is idempotent.
func (l *Reservation) Release() {
	l.Shrink(0)
}
