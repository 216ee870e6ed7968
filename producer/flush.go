package producer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// flush is a wait for the results of the records up to number last.
type flush struct {
	last uint64
	open int
	done chan struct{}
}

// Flush sends the buffered records without waiting for linger.ms, and waits until each record that
// was sent before the call has its result and its callback has returned.
//
// Flush returns an error if records without a callback have failed since the last report. For one
// record, that is its [*SendError]. For any number, [errors.As] finds a [*FlushError] with them.
//
// If ctx ends first, Flush returns its error and the records stay in the buffer. After Close it
// returns [ErrClosed].
func (p *Producer) Flush(ctx context.Context) error {
	if p.closing.Err() != nil {
		return ErrClosed
	}
	if err := p.awaitResults(ctx); err != nil {
		return err
	}
	return p.takeFailures()
}

// Close stops taking records, waits for the buffered ones as [Producer.Flush] does, and closes the
// connections. It reports failures like Flush. Close takes at most delivery.timeout.ms and a few
// seconds; [Producer.Shutdown] can take less.
//
// Sends that are blocked or come later fail with [ErrClosed] and [ErrNotStored]. Close may be
// called more than once.
func (p *Producer) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), p.config.DeliveryTimeout+2*expiryGrace)
	defer cancel()
	return p.Shutdown(ctx)
}

// abortGrace is how long Shutdown waits for callbacks after it has failed the remaining records.
const abortGrace = time.Second

// Shutdown is [Producer.Close] with a limit. If ctx ends first, the remaining records fail with
// [ErrClosed], and the error includes that of ctx. Shutdown then waits for at most a second for
// their callbacks; any that remain still run.
func (p *Producer) Shutdown(ctx context.Context) error {
	p.mu.Lock()
	p.startClosing()
	p.mu.Unlock()
	err := p.awaitResults(ctx)
	p.mu.Lock()
	for _, c := range slices.Clone(p.clients) {
		p.closeClient(c, ErrClosed)
	}
	p.mu.Unlock()
	p.background.Wait()
	if err != nil {
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortGrace)
		defer cancel()
		_ = p.awaitResults(grace) // err already says that records were open
	}
	return errors.Join(err, p.takeFailures())
}

// awaitResults waits for the results of all records that have entered the buffer so far.
func (p *Producer) awaitResults(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &p.results
	if r.open == 0 {
		return nil
	}
	p.suspendLinger()
	defer p.resumeLinger()
	f := &flush{last: p.sent.Load(), open: r.open, done: make(chan struct{})}
	r.flushes = append(r.flushes, f)
	p.mu.Unlock()
	select {
	case <-f.done:
	case <-ctx.Done():
	}
	p.mu.Lock()
	r.flushes = slices.DeleteFunc(r.flushes, func(other *flush) bool { return other == f })
	if f.open > 0 {
		return fmt.Errorf("stopped waiting for records and callbacks (%d left): %w", f.open, ctx.Err())
	}
	return nil
}

// lingerSuspension suspends linger.ms while a flush or a blocked send waits for buffered records.
// Producer.mu guards it.
type lingerSuspension struct {
	waiters int
	ctx     context.Context // ends when the last waiter leaves
	cancel  context.CancelFunc
}

// suspendLinger suspends linger.ms until resumeLinger is called. p.mu must be held for both.
func (p *Producer) suspendLinger() {
	p.suspension.waiters++
	if p.suspension.waiters == 1 {
		p.suspension.ctx, p.suspension.cancel = context.WithCancel(context.Background())
		for _, c := range p.clients {
			p.flushIfLingerSuspended(c)
		}
	}
}

func (p *Producer) resumeLinger() {
	p.suspension.waiters--
	if p.suspension.waiters == 0 {
		p.suspension.cancel()
	}
}

// flushIfLingerSuspended keeps c flushing while linger.ms is suspended and c has records. One flush
// is not enough, because a record reaches franz-go only after it has entered the buffer. p.mu must
// be held.
func (p *Producer) flushIfLingerSuspended(c *client) {
	ctx := p.suspension.ctx
	if p.suspension.waiters == 0 || c.flushing == ctx || c.records == 0 || p.config.Linger == 0 {
		return
	}
	c.flushing = ctx
	go func() {
		for again := true; again; {
			_ = c.kafka.Flush(ctx)
			p.mu.Lock()
			if again = ctx.Err() == nil && c.records > 0; !again && c.flushing == ctx {
				c.flushing = nil
			}
			p.mu.Unlock()
		}
	}()
}
