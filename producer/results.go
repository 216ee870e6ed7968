package producer

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// recipient says who gets the result of a record. At most one of its fields is set.
type recipient struct {
	done            func(Metadata, error) // for SendAsync
	doneWithReceipt func(Receipt, error)  // for SendAsyncWithReceipt
	finished        chan<- result         // for Send and SendWithReceipt; it has room for the result
}

type result struct {
	receipt Receipt
	err     error
}

func (r *recipient) hasCallback() bool { return r.done != nil || r.doneWithReceipt != nil }

// call runs the callback.
func (r *recipient) call(receipt Receipt, err error) {
	if r.done != nil {
		r.done(receipt.Metadata, err)
	} else {
		r.doneWithReceipt(receipt, err)
	}
}

// results tracks batches until all their results have been delivered. Producer.mu guards it.
type results struct {
	open       int           // batches whose results are not all delivered
	callbacks  []batchResult // finished batches whose callbacks have not started
	calling    bool          // runCallbacks is running
	flushes    []*flush
	unreported FlushError
}

// deliver notes that all results of a batch have reached their callers.
func (r *results) deliver(b *batchResult) {
	r.open--
	for _, f := range r.flushes {
		if b.number <= f.last {
			f.open--
			if f.open == 0 {
				close(f.done)
			}
		}
	}

	clear(b.sends)
	sendPool.put(b.sends)
}

// finish removes a batch from the buffer and passes its results on. It runs no callback, so a slow one
// delays no Send. p.mu must be held.
func (p *Producer) finish(b *recordBatch) {
	if b.failure == nil {
		b.markDuplicates(time.Now())
	} else if errors.Is(b.failure, kerr.UnknownTopicID) {
		delete(p.keyViews, b.partition.topic.name) // the next topic of this name may have no keys
	}

	hasCallbacks := p.finishWithoutCallbacks(b)
	if b.failure == nil { // or else a request may still be encoding the batch
		dataPool.put(b.data)
	}
	p.buffer.bytes -= b.payloadBytes
	p.buffer.wake()

	if !hasCallbacks {
		p.buffer.records -= len(b.sends)
		p.results.deliver(&b.batchResult)
		return
	}

	p.results.callbacks = append(p.results.callbacks, b.batchResult)
	if !p.results.calling {
		p.results.calling = true
		go p.runCallbacks()
	}
}

// finishWithoutCallbacks passes on the results of the records that have no callback, and reports
// whether there are others. p.mu must be held.
func (p *Producer) finishWithoutCallbacks(b *recordBatch) (hasCallbacks bool) {
	var originals []Record
	for i := range b.sends {
		s := &b.sends[i]
		if s.hasCallback() {
			hasCallbacks = true
			continue
		}

		receipt, err := b.resultOf(i)
		if s.finished != nil {
			s.finished <- result{receipt, err}
		} else if failure, ok := errors.AsType[*SendError](err); ok {
			if originals == nil {
				originals = b.originals()
			}
			p.addFailure(originals[i], failure)
		}
	}
	return hasCallbacks
}

// runCallbacks calls the queued callbacks in order until there are none.
func (p *Producer) runCallbacks() {
	p.mu.Lock()
	defer p.mu.Unlock()

	r := &p.results
	for len(r.callbacks) > 0 {
		b := r.callbacks[0]
		r.callbacks[0] = batchResult{}
		r.callbacks = r.callbacks[1:]

		p.buffer.records -= len(b.sends) // first, so that a callback finds room to send
		p.buffer.wake()

		p.mu.Unlock()
		for i := range b.sends {
			if s := &b.sends[i]; s.hasCallback() {
				s.call(b.resultOf(i))
			}
		}
		p.mu.Lock()

		r.deliver(&b)
	}
	r.calling = false
}
