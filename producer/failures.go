package producer

import (
	"bytes"
	"fmt"
	"slices"
)

// FlushError reports the records without a callback that have failed since the last report. Get it
// with [errors.As] from the error of [Producer.Flush], [Producer.Close] or [Producer.Shutdown].
type FlushError struct {
	// Failed has the records in the order in which they failed. The caller owns them.
	Failed []FailedRecord
	// Omitted counts further failed records, because Failed holds only as much as the buffer does:
	// buffer.memory bytes and 50,000 records. Use callbacks if you send more between two flushes.
	Omitted int

	bytes   int        // of the records in Failed
	example *SendError // the first one in doubt, or else the first one
}

// FailedRecord is a record and the error of its send.
type FailedRecord struct {
	// Record is a copy of what was sent. If it entered the buffer, it has its final Timestamp.
	Record Record
	Err    *SendError
}

// Error gives the number of failed records and the error that [FlushError.Unwrap] returns.
func (e *FlushError) Error() string {
	if count := len(e.Failed) + e.Omitted; count != 1 {
		return fmt.Sprintf("%d records failed, including: %v", count, e.Unwrap())
	}
	return fmt.Sprint(e.Unwrap())
}

// Unwrap returns the [*SendError] of one record, which is in doubt if that of any record is.
func (e *FlushError) Unwrap() error {
	if e.example == nil {
		return nil
	}
	return e.example
}

// addFailure keeps a copy of a failed record for the next report. p.mu must be held.
func (p *Producer) addFailure(r Record, err *SendError) {
	e := &p.results.unreported
	if e.example == nil || err.InDoubt && !e.example.InDoubt {
		e.example = err
	}
	size := len(r.Key) + len(r.Value) + len(r.IdempotencyKey)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	if len(e.Failed) == bufferedRecordsMax || size > p.config.BufferBytes-e.bytes {
		e.Omitted++
		return
	}
	r.Key, r.Value, r.Headers = bytes.Clone(r.Key), bytes.Clone(r.Value), slices.Clone(r.Headers)
	for i, h := range r.Headers {
		r.Headers[i].Value = bytes.Clone(h.Value)
	}
	if r.Partition != nil {
		r.Partition = new(*r.Partition)
	}
	e.Failed, e.bytes = append(e.Failed, FailedRecord{r, err}), e.bytes+size
}

// takeFailures returns the unreported failures as one error, or nil, and forgets them.
func (p *Producer) takeFailures() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.results.unreported.example == nil {
		return nil
	}
	taken := p.results.unreported
	p.results.unreported = FlushError{}
	if len(taken.Failed)+taken.Omitted > 1 {
		return &taken
	}
	only := *taken.example // callers may assert the type *SendError
	only.report = &taken
	return &only
}
