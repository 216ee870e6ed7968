package rawproducer

import (
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

var (
	// ErrRetry means that a batch must be sent again.
	ErrRetry = errors.New("retriable error")
	// ErrRejected is an ErrRetry that guarantees that this attempt was not appended.
	ErrRejected = fmt.Errorf("batch rejected: %w", ErrRetry)
	// ErrInvalidResponse means that a response was reported as a violation, or that
	// Config.OnUnexpected declared it fatal.
	ErrInvalidResponse = errors.New("invalid response")

	errLate = errors.New("retry completed after the producer may have expired")
)

// Attempt says why a batch was sent.
type Attempt int

// The kinds of attempt.
const (
	First     Attempt = iota
	Duplicate         // a copy sent on another connection while the first attempt is in flight
	Retry
)

// failures holds the partitions on which an earlier batch of the same pipeline failed, so that the
// broker may see a sequence gap.
type failures map[*stream]bool

// receiveAll checks the responses to pipelined batches. It reads on after a retriable error, since
// every response is evidence, and then returns the first such error.
func (p *Producer) receiveAll(conn *rawclient.Client, batches []*Batch, kind Attempt, failed failures) error {
	var first error
	for _, b := range batches {
		err := p.receive(conn, b, kind, failed)
		if err != nil && !errors.Is(err, ErrRetry) {
			return err
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// receive checks the response to one batch and updates failed.
func (p *Producer) receive(conn *rawclient.Client, b *Batch, kind Attempt, failed failures) error {
	resp, err := conn.Receive()
	if err != nil {
		return err
	}
	result, err := rawclient.ProduceResultOf(resp)
	if err != nil {
		p.pool.h.Violate("%v: %v", b, err)
		return ErrInvalidResponse
	}
	if kind != First {
		if p.mayHaveExpired(b.stream) {
			p.pool.Late.Add(1)
			b.stream.History.MayRepeat(b.send)
			return errLate
		}
		b.retrying = false
	}
	err = p.check(b, kind, result, failed[b.stream])
	if errors.Is(err, ErrRejected) || errors.Is(err, ErrRetry) && !p.pool.cfg.StrictPipeline {
		failed[b.stream] = true
	}
	return err
}

func (p *Producer) check(b *Batch, kind Attempt, result rawclient.ProduceResult, afterFailure bool) error {
	cfg, code := &p.pool.cfg, result.Code
	var err error
	switch {
	case code == 0 && afterFailure && cfg.StrictPipeline:
		p.pool.h.Violate("%v: batch stored at offset %d although the previous batch was rejected", b, result.Base)
		return ErrInvalidResponse
	case code == 0:
		if err := p.Ack(b, result.Base); err != nil {
			return err
		}
	case slices.Contains(cfg.Rejected, code):
		p.pool.Retriable.Add(1)
		err = ErrRejected
	case slices.Contains(cfg.Indeterminate, code):
		p.pool.Retriable.Add(1)
		err = ErrRetry
	case code == harness.CodeOutOfOrder && afterFailure:
		p.pool.Gaps.Add(1)
		return ErrRetry
	default:
		return p.unexpected(b, result)
	}
	if p.OnResponse != nil {
		p.OnResponse(kind, code)
	}
	return err
}

func (p *Producer) unexpected(b *Batch, result rawclient.ProduceResult) error {
	switch handle := p.pool.cfg.OnUnexpected; {
	case handle == nil:
		p.pool.h.Violate("%v: error code %d %s for a valid batch (known offset %d)", b, result.Code, result.Text, b.base)
	case handle(b, result.Code):
		return ErrRetry
	default:
		p.startOver()
	}
	return ErrInvalidResponse
}

// Ack records that the broker stored b at base. If an earlier acknowledgment had another offset,
// it reports a violation, starts over and returns ErrInvalidResponse.
func (p *Producer) Ack(b *Batch, base batch.Offset) error {
	b.stream.History.Stored(b.send, base)
	if !b.Acked() {
		p.mu.Lock()
		b.base = base
		p.mu.Unlock()
		p.pool.Batches.Add(1)
		p.pool.Records.Add(int64(b.count))
	}
	if b.base != base {
		p.pool.h.Violate("%v: batch stored at offset %d, but its retry got offset %d", b, b.base, base)
		p.startOver()
		return ErrInvalidResponse
	}
	if b.created.After(b.stream.touched) {
		b.stream.touched = b.created
	}
	return nil
}
