package producer

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// results tracks records until their result has been delivered. Producer.mu guards it.
type results struct {
	open       int     // records that entered the buffer and whose result is not delivered
	callbacks  []*send // finished records whose callback has not started
	calling    bool    // runCallbacks is running
	flushes    []*flush
	unreported FlushError
}

// deliver notes that the result of the record with that number has reached its caller.
func (r *results) deliver(number uint64) {
	r.open--
	for _, f := range r.flushes {
		if number <= f.last {
			f.open--
			if f.open == 0 {
				close(f.done)
			}
		}
	}
}

// finish is franz-go's promise for every record. It never blocks and runs no callback, because
// franz-go finishes no other record meanwhile.
func (p *Producer) finish(r *kgo.Record, err error) {
	s := sendOf(r)
	if s.noPartition {
		s.client.kafka.ForceMetadataRefresh() // the partition may be new
	}
	if err != nil {
		s.key = keyOf(r)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.fail(s, err)
	} else {
		p.settle(s)
	}
	c, name := s.client, s.partitionName()
	c.records--
	switch held, holding := c.held[name]; {
	case holding:
		c.held[name] = append(held, s)
	case err != nil && !s.setOutcome(c.ledger.outcomeOf(s)):
		c.held[name] = []*send{s}
		go p.completeHeld(c, name)
	default:
		p.complete(s)
		p.closeIfUnused(c)
	}
}

// setOutcome puts the outcome into a failed record's error, and reports whether it is decided.
func (s *send) setOutcome(o outcome) bool {
	s.failure.InDoubt = o != notStored
	return o != undecided
}

// completeHeld completes the held records of a partition in order, each once it is decided.
func (p *Producer) completeHeld(c *client, name partitionName) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(c.held[name]) > 0 {
		s := c.held[name][0]
		c.held[name] = c.held[name][1:]
		if s.failure != nil && !s.rejected {
			p.mu.Unlock()
			s.setOutcome(c.ledger.awaitOutcome(s))
			p.mu.Lock()
		}
		p.complete(s)
	}
	delete(c.held, name)
	p.closeIfUnused(c)
}

// completedInterval is how many consecutive results of a partition share a call to the ledger.
const completedInterval = 64

// complete removes a record from the buffer and passes its result on. p.mu must be held.
func (p *Producer) complete(s *send) {
	if c, name := s.client, s.partitionName(); name != c.lastCompleted || s.number%completedInterval == 0 {
		c.lastCompleted = name
		c.ledger.noteCompleted(name, s.number)
	}
	s.leaveCohort()
	s.topic.batchBytes -= s.batchBytes
	p.buffer.bytes -= s.bytes
	p.buffer.wake()
	if s.failure == nil { // a FlushError gives the bytes of a failed record to the caller
		s.payload.free()
	}
	if s.hasCallback() {
		s.record.Key, s.record.Value, s.record.Headers, s.payload = nil, nil, nil, nil // they have left the buffer
		p.results.callbacks = append(p.results.callbacks, s)
		if !p.results.calling {
			p.results.calling = true
			go p.runCallbacks()
		}
		return
	}
	p.buffer.records--
	p.results.deliver(s.number)
	if s.finished != nil {
		close(s.finished) // Send now owns s
		return
	}
	if s.failure != nil {
		p.addFailure(s.original(), s.failure)
	}
	s.release()
}

// fail sets the error of a record that franz-go has failed with err. p.mu must be held.
func (p *Producer) fail(s *send, err error) {
	s.failure = newSendError(s.record.Topic, true, p.explain(s, err))
	s.conflict = errors.Is(err, kerr.InvalidRecord) && s.client.ledger.isRejectedConflict(s)
	if s.conflict {
		s.failure.Err = conflictError{s.failure.Err}
	}
	p.buffer.stopped = p.options.StopAtFailure
	if isOneOf(err, clientEndingErrors) {
		p.retire(s.client)
		clear(p.keyViews) // the next client may find topics that were created again, without keys
	}
}

// explain rewords a franz-go error in terms of the properties. p.mu must be held.
func (p *Producer) explain(s *send, err error) error {
	closed := errors.Is(err, kgo.ErrClientClosed)
	switch {
	case s.noPartition:
		return fmt.Errorf("the topic has no partition %d: %w", s.partition, kerr.UnknownTopicOrPartition)
	case isOneOf(err, vagueErrors):
		return s.client.ledger.withLastReason(s.partitionName(), err)
	case isOneOf(err, batchErrors):
		return err
	case closed && s.client.closed == ErrClosed:
		return withProblem(ErrClosed, s.client.ledger.partitionProblem(s.partitionName()))
	case closed && isRefusal(s.client.closed), errors.Is(s.client.closed, producerconfig.ErrPinned):
		return s.client.closed
	case s.cohort.Err() != nil:
		s.client.expiry = expiry{err, p.sent.Load()}
		return p.deliveryTimeout(s)
	case closed, errors.Is(err, context.Canceled), s.number <= s.client.expiry.last && errors.Is(err, s.client.expiry.err):
		return p.deliveryTimeout(s)
	case errors.Is(err, kgo.ErrRecordRetries):
		return withProblem(fmt.Errorf("no acknowledgment after retries=%d", p.config.Retries), s.client.ledger.partitionProblem(s.partitionName()))
	}
	return p.explainSecurity(s.record.Topic, err)
}

// callbackChunk is how many callbacks run between two updates of the buffer.
const callbackChunk = 1024

// runCallbacks calls the queued callbacks in order until there are none.
func (p *Producer) runCallbacks() {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := &p.results
	for len(r.callbacks) > 0 {
		chunk := r.callbacks[:min(len(r.callbacks), callbackChunk)]
		r.callbacks = r.callbacks[len(chunk):]
		p.buffer.records -= len(chunk) // first, so that a callback finds room to send
		p.buffer.wake()
		p.mu.Unlock()
		for _, s := range chunk {
			s.call(p.result(s))
		}
		p.mu.Lock()
		for _, s := range chunk {
			r.deliver(s.number)
			s.release()
		}
		clear(chunk)
	}
	r.calling = false
}
