package producer

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// bufferedRecordsMax limits the records in the buffer, because buffer.memory counts only their
// bytes and would let small ones pile up. It is several times the number in flight at full speed.
const bufferedRecordsMax = 50_000

// buffer accounts for the records that the producer holds. Producer.mu guards it.
type buffer struct {
	bytes   int // of the records without a result
	records int // those, and the ones whose callback has not started
	// first is the blocked send that gets the next room, so that small records cannot starve a large
	// one.
	first   *blockedSend
	changed chan struct{} // closed when a blocked send may proceed; nil if none is blocked
}

// blockedSend is a send that waits for room.
type blockedSend struct{ bytes int }

func (b *buffer) wake() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

func (b *buffer) fits(bytes int, config *producerconfig.Config) bool {
	return b.records < bufferedRecordsMax && bytes <= config.BufferBytes-b.bytes
}

// leave gives up the first place in line, if s has it.
func (b *buffer) leave(s *blockedSend) {
	if b.first == s {
		b.first = nil
		b.wake()
	}
}

// admit waits until a topic is known and the buffer has room for a record with that many bytes. A zero
// blockUntil stands for max.block.ms from now. p.mu must be held.
func (p *Producer) admit(ctx context.Context, name string, bytes int, blockUntil time.Time) (*topic, error) {
	if err := cmp.Or(ctx.Err(), p.checkTakesRecords()); err != nil {
		return nil, err
	}
	if t := p.sender.topics[name]; t != nil && p.buffer.first == nil && p.buffer.fits(bytes, p.config) {
		return t, nil
	}

	if blockUntil.IsZero() {
		blockUntil = time.Now().Add(p.config.MaxBlock)
	}
	ctx, cancel := context.WithDeadlineCause(ctx, blockUntil, errMaxBlock)
	defer cancel()

	// A topic can be deleted while its record waits for room.
	for {
		if p.sender.topics[name] == nil {
			if err := p.awaitTopic(ctx, name); err != nil {
				return nil, err
			}
		}
		if err := p.awaitRoom(ctx, &blockedSend{bytes}); err != nil {
			return nil, err
		}
		if t := p.sender.topics[name]; t != nil {
			return t, nil
		}
	}
}

// checkTakesRecords returns an error if no record may enter the buffer. p.mu must be held.
func (p *Producer) checkTakesRecords() error {
	switch {
	case p.closing.Err() != nil:
		return ErrClosed
	case p.options.StopAtFailure && p.sender.hasFailed:
		return producerconfig.ErrStopped
	}
	return nil
}

// awaitRoom waits until s fits, and no other send has waited longer. p.mu must be held.
func (p *Producer) awaitRoom(ctx context.Context, s *blockedSend) error {
	b := &p.buffer
	defer b.leave(s)

	for suspended := false; ; suspended = true {
		if err := p.checkTakesRecords(); err != nil {
			return err
		}
		b.first = cmp.Or(b.first, s)
		if b.first == s && b.fits(s.bytes, p.config) {
			return nil
		}

		// The channel comes first, because suspendLinger can finish batches.
		if b.changed == nil {
			b.changed = make(chan struct{})
		}
		changed := b.changed
		if !suspended {
			p.sender.suspendLinger()
			defer p.sender.resumeLinger()
		}
		if !p.block(ctx, changed) {
			return p.blockError(ctx, "room in the buffer (buffer.memory)", nil)
		}
	}
}

// block releases p.mu until event is closed. It returns false if ctx ends or the producer is closed
// first.
func (p *Producer) block(ctx context.Context, event <-chan struct{}) bool {
	p.mu.Unlock()
	defer p.mu.Lock()
	select {
	case <-event:
	case <-ctx.Done():
	case <-p.closing.Done():
	}
	return ctx.Err() == nil && p.closing.Err() == nil
}

// errMaxBlock tells the end of max.block.ms from the end of the caller's context.
var errMaxBlock = fmt.Errorf("%w after max.block.ms", ErrTimeout)

// blockError explains why block returned false. problem may be nil. p.mu must be held.
func (p *Producer) blockError(ctx context.Context, obstacle string, problem error) error {
	err := ctx.Err()
	switch {
	case err == nil:
		err = ErrClosed
	case context.Cause(ctx) == errDeliveryTimeout:
		err = errDeliveryTimeout
	case context.Cause(ctx) == errMaxBlock:
		err = fmt.Errorf("%w=%d", errMaxBlock, p.config.MaxBlock.Milliseconds())
	}
	return withProblem(fmt.Errorf("%w while waiting for %s", err, obstacle), cmp.Or(problem, p.sender.anyProblem()))
}
