package produce

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/producer"
)

const (
	// copiesBytesMax limits the copies of records that are kept for a second send. A line that finds
	// no room is not sent again.
	copiesBytesMax = 64 << 20
	// copyOverhead is what a copy counts as, besides its contents.
	copyOverhead = 512
	// reusedSendsMax exceeds the number of records in the producer's buffer.
	reusedSendsMax = 1 << 16
)

// rechecker sends a line once more if the topic has dropped it without saying whether it is a
// conflict. The response to a retry never says that, but the response to a new batch does.
//
// Only a line that is known to be dropped is sent again. Any other may have been stored, and would be
// stored twice if its key were evicted meanwhile. The line must also have a Record.IdempotencyKey, for
// which the producer checks that the topic still has keys.
type rechecker struct {
	run   *produceRun
	bytes atomic.Int64 // of all copies
	// queue has room for all copies, and for the nil that ends it. A callback of the producer must
	// not send by itself, because it could wait for room that only later callbacks free.
	queue chan *lineCopy
	ended chan struct{}
	// sends has the latest firstSend for each line number modulo its length. Only the reader uses it.
	sends [reusedSendsMax]*firstSend
}

// lineCopy is a line in flight whose record can be sent again.
type lineCopy struct {
	line   sentLine
	record producer.Record
	bytes  int64
	first  producer.Receipt // the result of the first send
}

// isUncompared reports whether a record is known to be dropped, but not known to equal its original.
func isUncompared(r producer.Receipt) bool { return r.Duplicate && r.ConflictUnknown }

// startRechecker starts a goroutine that runs until finish is called or the run is aborted.
func startRechecker(run *produceRun) *rechecker {
	r := &rechecker{run: run, queue: make(chan *lineCopy, copiesBytesMax/copyOverhead+1), ended: make(chan struct{})}
	go r.sendQueued()
	return r
}

// firstSend is a line in flight. It is reused, because allocating a callback for each line would keep
// the garbage collector busy.
type firstSend struct {
	rechecker *rechecker
	inFlight  atomic.Bool
	line      sentLine
	kept      *lineCopy                     // nil if the line cannot be sent again
	callback  func(producer.Receipt, error) // calls done
}

// callback returns the callback for the first send of a record. It passes the line's final result to
// produceRun.done.
func (r *rechecker) callback(line sentLine, record *producer.Record) func(producer.Receipt, error) {
	s := r.sends[line.number%reusedSendsMax]
	if s == nil || s.inFlight.Load() {
		s = &firstSend{rechecker: r}
		s.callback = s.done
		r.sends[line.number%reusedSendsMax] = s
	}

	s.inFlight.Store(true)
	s.line = line
	if record.IdempotencyKey != "" {
		s.kept = r.keep(line, *record)
	}
	return s.callback
}

func (s *firstSend) done(result producer.Receipt, err error) {
	r, line, kept := s.rechecker, s.line, s.kept
	s.kept = nil
	s.inFlight.Store(false)

	if kept != nil && err == nil && isUncompared(result) {
		kept.first = result
		r.queue <- kept
		return
	}

	if kept != nil {
		r.bytes.Add(-kept.bytes)
	}
	r.run.done(line, result, err)
}

// keep copies a record, which aliases the input. It returns nil if there is no room.
func (r *rechecker) keep(line sentLine, record producer.Record) *lineCopy {
	const headerOverhead = 64

	size := int64(copyOverhead + len(record.Key) + len(record.Value) + len(record.IdempotencyKey))
	for _, h := range record.Headers {
		size += int64(headerOverhead + len(h.Key) + len(h.Value))
	}
	if r.bytes.Add(size) > copiesBytesMax {
		r.bytes.Add(-size)
		return nil
	}

	record.Key, record.Value = bytes.Clone(record.Key), bytes.Clone(record.Value)
	record.Headers = slices.Clone(record.Headers)
	for i, h := range record.Headers {
		record.Headers[i].Value = bytes.Clone(h.Value)
	}
	return &lineCopy{line: line, record: record, bytes: size}
}

func (r *rechecker) sendQueued() {
	defer close(r.ended)

	for {
		select {
		case <-r.run.abort.Done():
			return
		case kept := <-r.queue:
			if kept == nil {
				return
			}
			r.send(kept)
		}
	}
}

// send sends a line again to the partition that has dropped it. The first result stands unless the
// second one says what became of the line.
func (r *rechecker) send(kept *lineCopy) {
	kept.record.Partition = &kept.first.Partition

	r.run.producer.SendAsyncWithReceipt(r.run.abort, kept.record, func(result producer.Receipt, err error) {
		r.bytes.Add(-kept.bytes)

		if errors.Is(err, producer.ErrKeyIgnored) {
			r.run.keysIgnored.Store(true)
		}
		if err != nil && !result.Conflict || result.ConflictUnknown {
			result = kept.first
			err = nil
		}
		r.run.done(kept.line, result, err)
	})
}

// finish waits until the producer has every line that needs a second send. The input must have ended.
func (r *rechecker) finish() {
	_ = r.run.producer.Flush(r.run.abort) // the callbacks get the errors
	r.queue <- nil

	select {
	case <-r.ended:
	case <-r.run.abort.Done(): // the goroutine may be blocked on stdout
	}
}
