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
	bytesMax int64

	mu    sync.Mutex
	lent  int64
	queue []*turn
	crowd chan struct{} // closed as soon as somebody waits; nil: nobody wants to know
}

// turn is the place of somebody who waits.
type turn struct {
	bytes int64
	come  chan struct{} // closed when they are lent
}

// Loan is what was lent of a budget. The zero value holds nothing.
type Loan struct {
	from  *Budget
	bytes int64
}

// Bytes is how many the loan holds now.
func (l Loan) Bytes() int64 { return l.bytes }

// From is the budget that has lent it; nil for the zero value.
func (l Loan) From() *Budget { return l.from }

// SetBound says how many bytes there are. It is called before anything is lent.
func (b *Budget) SetBound(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytesMax = bytes
}

// Bound is how many bytes there are.
func (b *Budget) Bound() int64 { return b.bytesMax }

// Lent is how many of them are lent now.
func (b *Budget) Lent() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lent
}

// Waiting is how many wait for their turn now.
func (b *Budget) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue)
}

// Take lends bytes, which may be less than 1. It waits as long as it takes, or until a channel is closed: then it lends
// nothing and says false. More than the budget has is taken for all of it, so that one alone always passes.
func (b *Budget) Take(bytes int64, aborted, stopping <-chan struct{}) (Loan, bool) {
	if bytes <= 0 {
		return Loan{}, true
	}
	l := Loan{b, min(bytes, b.bytesMax)}
	t := b.join(l.bytes)
	if t == nil {
		return l, true
	}
	select {
	case <-t.come:
		return l, true
	case <-aborted:
	case <-stopping:
	}
	b.leave(t)
	return Loan{}, false
}

// join lends bytes at once, or returns a place in the queue.
func (b *Budget) join(bytes int64) *turn {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) == 0 && b.lent+bytes <= b.bytesMax {
		b.lent += bytes
		return nil
	}
	t := &turn{bytes, make(chan struct{})}
	b.queue = append(b.queue, t)
	if b.crowd != nil {
		close(b.crowd)
		b.crowd = nil
	}
	return t
}

// leave gives up a place in the queue.
func (b *Budget) leave(t *turn) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if i := slices.Index(b.queue, t); i >= 0 {
		b.queue = slices.Delete(b.queue, i, i+1)
	} else {
		b.lent -= t.bytes // its turn came at the same moment
	}
	b.call()
}

// call lends to those whose turn it is. The caller holds the lock.
func (b *Budget) call() {
	for len(b.queue) > 0 && b.lent+b.queue[0].bytes <= b.bytesMax {
		b.lent += b.queue[0].bytes
		close(b.queue[0].come)
		b.queue[0] = nil
		b.queue = b.queue[1:]
	}
}

// Some lends up to bytes without waiting: at most half of what is left, so that something always is, and nothing while
// others wait.
func (b *Budget) Some(bytes int64) Loan {
	if bytes <= 0 {
		return Loan{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) > 0 {
		return Loan{}
	}
	l := Loan{b, min(bytes, (b.bytesMax-b.lent)/2)}
	b.lent += l.bytes
	return l
}

// Scarce says that somebody waits, or soon will.
func (b *Budget) Scarce() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.queue) > 0 || b.lent > b.bytesMax/4*3
}

// Crowded returns a channel that is closed as soon as somebody waits.
func (b *Budget) Crowded() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.crowd == nil {
		b.crowd = make(chan struct{})
	}
	if c := b.crowd; len(b.queue) > 0 {
		close(c)
		b.crowd = nil
		return c
	}
	return b.crowd
}

// Shrink gives back all but bytes. It never asks for more.
func (l *Loan) Shrink(bytes int64) {
	back := l.bytes - max(bytes, 0)
	if back <= 0 {
		return
	}
	l.bytes -= back
	l.from.mu.Lock()
	defer l.from.mu.Unlock()
	l.from.lent -= back
	l.from.call()
}

// GiveBack gives all back. A further time does nothing.
func (l *Loan) GiveBack() {
	l.Shrink(0)
}
