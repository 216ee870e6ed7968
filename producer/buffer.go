package producer

import (
	"context"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// bufferedRecordsMax limits the records in the buffer, because buffer.memory counts only their
// bytes and would let small ones pile up. It is several times the number in flight at full speed.
const bufferedRecordsMax = 50_000

// buffer accounts for the records that the producer holds. franz-go's own limit would block without
// a deadline, or with one that also fails the record later. Producer.mu guards it.
type buffer struct {
	bytes   int // of the records in franz-go or in client.held
	records int // those, and the ones in the queue of callbacks
	// first is the blocked record that gets the next room, so that small records cannot starve a
	// large one.
	first   *send
	changed chan struct{} // closed when a blocked record may proceed; nil if none is blocked
	stopped bool          // see Options.StopAtFailure
}

func (b *buffer) wake() {
	if b.changed != nil {
		close(b.changed)
		b.changed = nil
	}
}

// admit waits until s may be passed to franz-go, and assigns it a client and a deadline. A zero
// blockUntil stands for max.block.ms from now.
func (p *Producer) admit(ctx context.Context, s *send, blockUntil time.Time) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.topic = p.topics[s.record.Topic]
	if s.topic != nil {
		if obstacle, err := p.tryAdmit(s); obstacle == "" {
			return err
		}
	}
	if blockUntil.IsZero() {
		blockUntil = time.Now().Add(p.config.MaxBlock)
	}
	ctx, cancel := context.WithDeadlineCause(ctx, blockUntil, errMaxBlock)
	defer cancel()
	if err := p.awaitTopic(ctx, s); err != nil {
		return err
	}
	defer p.leaveQueue(s)
	for suspended := false; ; suspended = true {
		obstacle, err := p.tryAdmit(s)
		if obstacle == "" {
			return err
		}
		if !suspended {
			p.suspendLinger()
			defer p.resumeLinger()
		}
		if p.buffer.changed == nil {
			p.buffer.changed = make(chan struct{})
		}
		if !p.block(ctx, p.buffer.changed) {
			return p.blockError(ctx, obstacle, nil)
		}
	}
}

// tryAdmit admits s, or returns an error or what s must wait for. p.mu must be held.
func (p *Producer) tryAdmit(s *send) (obstacle string, err error) {
	b, t := &p.buffer, s.topic
	switch {
	case p.closing.Err() != nil:
		return "", ErrClosed
	case b.stopped:
		return "", producerconfig.ErrStopped
	}
	c, err := p.clientOf(t.laneFor(s))
	if err != nil {
		return "", err
	}
	if !takeTurn(&t.first, s, t.fits(s, c)) {
		if b.first == s { // other topics need not wait
			b.first = nil
			b.wake()
		}
		return "the earlier records of the topic", nil
	}
	if !takeTurn(&b.first, s, b.records < bufferedRecordsMax && s.bytes <= p.config.BufferBytes-b.bytes) {
		return "room in the buffer (buffer.memory)", nil
	}
	now := time.Now()
	if s.record.Timestamp.IsZero() {
		s.record.Timestamp = now
	}
	s.number, s.client, s.cohort = p.sent.Add(1), c, p.joinCohort(c, now)
	b.bytes += s.bytes
	b.records++
	t.client = c
	t.batchBytes += s.batchBytes
	c.records++
	p.results.open++
	p.flushIfLingerSuspended(c)
	return "", nil
}

// takeTurn reports whether s fits and no other record has waited longer. Otherwise s becomes the
// first in line if that place is free.
func takeTurn(first **send, s *send, fits bool) bool {
	if *first == nil && !fits {
		*first = s
	}
	return fits && (*first == nil || *first == s)
}

// leaveQueue gives up the places in line that s holds. p.mu must be held.
func (p *Producer) leaveQueue(s *send) {
	for _, first := range []**send{&s.topic.first, &p.buffer.first} {
		if *first == s {
			*first = nil
			p.buffer.wake()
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
	case context.Cause(ctx) == errMaxBlock:
		err = fmt.Errorf("%w=%d", errMaxBlock, p.config.MaxBlock.Milliseconds())
	}
	for _, c := range p.clients {
		if problem == nil {
			problem = c.ledger.lastProblem()
		}
	}
	return withProblem(fmt.Errorf("%w while waiting for %s", err, obstacle), problem)
}
