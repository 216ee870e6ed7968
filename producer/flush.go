package producer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// flush is a wait for the results of the batches up to number last.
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

// callbacksGrace is how long Close waits for callbacks after delivery.timeout.ms.
const callbacksGrace = 2 * time.Second

// Close stops taking records, waits for the buffered ones as [Producer.Flush] does, and closes the
// connections. It reports failures like Flush. Close takes at most delivery.timeout.ms and a few
// seconds; [Producer.Shutdown] can take less.
//
// Sends that are blocked or come later fail with [ErrClosed] and [ErrNotStored]. Close may be
// called more than once.
func (p *Producer) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), p.config.DeliveryTimeout+callbacksGrace)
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
	p.sender.close()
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

	f := &flush{last: p.sender.created, open: r.open, done: make(chan struct{})}
	r.flushes = append(r.flushes, f)
	p.sender.suspendLinger()
	defer p.sender.resumeLinger()

	p.mu.Unlock()
	select {
	case <-f.done:
	case <-ctx.Done():
	}
	p.mu.Lock()
	r.flushes = slices.DeleteFunc(r.flushes, func(other *flush) bool { return other == f })
	if f.open > 0 {
		return fmt.Errorf("stopped waiting for records and callbacks: %w", ctx.Err())
	}
	return nil
}
