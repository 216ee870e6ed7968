package coordination

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// queueMax is the capacity of a shard's request queue. Further requests block their
	// connections.
	queueMax = 256
	// maxInFlight is the number of uncommitted batches at which a shard stops dequeuing requests.
	maxInFlight = 8
	// BatchBytes is the target batch size. A larger record has a batch of its own.
	BatchBytes = 512 << 10
	// maxSubmittedBytes limits the bytes submitted to the partition, except for a single batch. It
	// is below the size at which Submit blocks.
	maxSubmittedBytes = 16 << 20
)

// Shard serves one partition for the term in which it was loaded. It is loaded once, serves
// requests, and is then discarded. Unless noted, its exported methods are safe for any goroutine,
// and its fields belong to the goroutine that calls run.
type Shard struct {
	// Immutable.
	c         *common
	id        partitionID
	partition Partition
	term      batch.Term

	// Immutable once serving is set, which happens when the log is loaded.
	ctx     context.Context
	machine Machine

	// Safe for any goroutine.
	queue     chan func(Time)
	serving   atomic.Bool
	mu        sync.Mutex // for posted
	posted    []func(Time)
	wasPosted signal

	// held are the responses produced since the last TakeRecords. inFlight are the uncommitted
	// batches in log order, each with the responses that wait for it. The first submitted of them
	// have been passed to the partition.
	held                      []response
	inFlight                  []pendingBatch
	submitted, submittedBytes int
	batches                   int64             // number of batches built
	end                       batch.Offset      // of the log once the submitted batches are stored
	appendResults             chan appendResult // one per submitted batch
	// nextRound are the responses that wait for the next ReadIndex round, currentRound those that
	// wait for the one in progress.
	nextRound, currentRound []response
	readIndexDone           chan error
	rewriting               rewriting
}

// response is a deferred response. One that has no record of its own needs a ReadIndex round,
// because a newer coordinator could have made it stale.
type response struct {
	send           func()
	needsReadIndex bool
}

// pendingBatch is an uncommitted batch.
type pendingBatch struct {
	batch     []byte
	header    batch.Header
	number    int64 // position among this shard's batches
	responses []response
	rewrite   bool // part of a log rewrite
}

// appendResult is the outcome of a submitted batch.
type appendResult struct {
	partition.Ack
	number int64
}

func (c *common) newShard(at partitionID, p Partition, term batch.Term) *Shard {
	return &Shard{
		c:             c,
		id:            at,
		partition:     p,
		term:          term,
		queue:         make(chan func(Time), queueMax),
		wasPosted:     make(signal, 1),
		appendResults: make(chan appendResult, maxInFlight),
		readIndexDone: make(chan error, 1),
	}
}

// Index returns the partition's index in the internal topic.
func (s *Shard) Index() int32 { return s.id.index }

// TopicID returns the ID of the internal topic.
func (s *Shard) TopicID() [16]byte { return s.id.topic }

// Term returns the term in which the shard was loaded. A term can have several shards in turn.
func (s *Shard) Term() batch.Term { return s.term }

// Context returns a context that ends when the shard is discarded.
func (s *Shard) Context() context.Context { return s.ctx }

// Now returns the time for timeouts.
func (s *Shard) Now() Time { return Time(1 + s.c.config.Clock().Sub(s.c.began).Milliseconds()) }

// Post runs f on the shard's goroutine, after the functions posted earlier, unless the shard is
// discarded first. It never blocks and bypasses the limits on requests, so it is for the results of
// work that the machine has started and whose amount it limits.
func (s *Shard) Post(f func(now Time)) {
	s.mu.Lock()
	s.posted = append(s.posted, f)
	s.mu.Unlock()
	s.wasPosted.Changed()
}

// Go runs f on a goroutine for which Runtime.Close waits. f must return once Context has ended.
// Only the shard's goroutine may call Go.
func (s *Shard) Go(f func()) { s.c.tasks.Go(f) }

// Sleep waits for d, and returns false if the shard is discarded first. The shard's goroutine must
// not call it.
func (s *Shard) Sleep(d time.Duration) bool {
	return delay.Sleep(s.ctx, d)
}

// AfterCommit runs f on the shard's goroutine once the records produced so far are committed, and
// never if the shard is discarded first. f may change the state. Only the shard's goroutine may
// call AfterCommit.
func (s *Shard) AfterCommit(f func()) { s.hold(response{send: f}) }

// leads reports whether this node leads the partition in the shard's term.
func (s *Shard) leads() bool {
	status := s.partition.Status()
	return status.Ready && status.Term == s.term
}

// run loads the shard and serves requests. It returns the reason for discarding the shard.
func (s *Shard) run(newMachine func() Machine) error {
	ctx, cancel := context.WithCancel(s.c.running)
	defer cancel()
	s.ctx = ctx

	s.machine = newMachine()
	if err := s.load(); err != nil {
		return err
	}

	// This publishes ctx and machine to the goroutines of requests.
	s.serving.Store(true)
	return s.serve()
}

func (s *Shard) serve() error {
	wake := make(signal, 1)
	s.partition.Watch(wake)
	defer s.partition.Unwatch(wake)

	timer := time.NewTimer(0)
	defer timer.Stop()

	for s.leads() {
		// The load or the last event may have produced records and responses.
		if err := s.flush(); err != nil {
			return err
		}
		s.arm(timer)

		// While the log is behind, requests stay in the queue, which blocks their callers once it
		// is full.
		queue := s.queue
		if len(s.inFlight) >= maxInFlight {
			queue = nil
		}

		var err error
		select {
		case q := <-queue:
			s.execute(q)
			s.drainQueue()
		case <-timer.C:
			s.drainQueue() // handle queued heartbeats before expiring sessions
			s.machine.Advance(s.Now())
		case ack := <-s.appendResults:
			err = s.handleAppend(ack)
		case err = <-s.readIndexDone:
			s.finishReadIndex(err)
		case <-s.wasPosted:
			s.runPosted()
		case <-wake: // leadership may have been lost
			s.partition.Watch(wake)
		case <-s.ctx.Done():
			return errStopping
		}
		if err != nil {
			return err
		}
	}
	return ErrNotCoordinator
}

// signal wakes a goroutine. Its capacity is 1.
type signal chan struct{}

// Changed implements partition.Watcher.
func (b signal) Changed() {
	workqueue.Signal(b)
}

// execute runs a queued request.
func (s *Shard) execute(q func(Time)) {
	s.machine.BeforeRequest()
	q(s.Now())
}

// drainQueue executes the queued requests, so that their records share a batch.
func (s *Shard) drainQueue() {
	for range len(s.queue) {
		s.execute(<-s.queue)
	}
}

// runPosted runs the functions that were passed to Post.
func (s *Shard) runPosted() {
	s.mu.Lock()
	posted := s.posted
	s.posted = nil
	s.mu.Unlock()

	for _, f := range posted {
		f(s.Now())
	}
}

// arm sets the timer to the machine's deadline.
func (s *Shard) arm(timer *time.Timer) {
	due := s.machine.Deadline()
	if due == 0 {
		timer.Stop()
		return
	}

	const waitMax = Time(time.Hour / time.Millisecond) // keeps the Duration from overflowing
	wait := min(max(due-s.Now(), 0), waitMax)
	timer.Reset(time.Duration(wait) * time.Millisecond)
}

// hold defers a response until the records produced so far are committed.
func (s *Shard) hold(a response) { s.held = append(s.held, a) }

// flush batches and submits new records, and attaches the held responses to the last batch.
func (s *Shard) flush() error {
	for len(s.inFlight) < maxInFlight {
		// A chunk of a rewrite shows the current state, so it must follow the records that led
		// there.
		s.enqueue(s.machine.TakeRecords(), false)
		s.enqueue(s.rewrite(), true)

		// A response may reflect any record so far, so it waits for the newest batch.
		held := s.held
		s.held = nil
		if n := len(s.inFlight); n > 0 {
			s.inFlight[n-1].responses = append(s.inFlight[n-1].responses, held...)
			break
		}

		// With no batch in flight, the whole state is committed.
		if len(held) == 0 {
			break
		}
		s.release(held) // which may produce more records and responses
	}

	s.trim()
	s.machine.AfterFlush()
	s.startReadIndex()
	return s.submit()
}

// enqueue makes batches of records.
func (s *Shard) enqueue(records []Record, rewrite bool) {
	for len(records) > 0 {
		// The timestamp comes from this node's own clock, because the partition validates it
		// against that. Expiry does not use it.
		b, header, n := encode(records, s.c.config.Clock().UnixMilli())
		records = records[n:]

		s.batches++
		s.inFlight = append(s.inFlight, pendingBatch{batch: b, header: header, number: s.batches, rewrite: rewrite})

		s.rewriting.grow(header)
		if rewrite {
			s.rewriting.chunks++
		}
	}
}

// submit passes the next batches to the partition.
func (s *Shard) submit() error {
	for s.submitted < min(len(s.inFlight), maxInFlight) {
		b := &s.inFlight[s.submitted]
		if s.submitted > 0 && s.submittedBytes+b.header.Size > maxSubmittedBytes {
			return nil
		}

		// With Term, the partition rejects the batch if another coordinator may have written since
		// the load. With End, it does so if an earlier batch was rejected, so the log has no gaps.
		s.end += batch.Offset(b.header.Count)
		err := s.partition.Submit(&partition.Submission{
			Batch:        b.batch,
			Header:       b.header,
			MinTimestamp: b.header.BaseTimestamp,
			Acks:         -1,
			Term:         s.term,
			End:          s.end,
			Done:         appendWaiter{to: s.appendResults, number: b.number},
		})
		if err != nil {
			return err
		}

		s.submitted++
		s.submittedBytes += b.header.Size
	}
	return nil
}

// appendWaiter delivers a batch's result to its shard. The channel has capacity for all submitted
// batches.
type appendWaiter struct {
	to     chan<- appendResult
	number int64
}

// ReleaseBuffer implements partition.Completion.
func (appendWaiter) ReleaseBuffer() {}

// Done implements partition.Completion.
func (l appendWaiter) Done(ack partition.Ack) { l.to <- appendResult{Ack: ack, number: l.number} }

// handleAppend processes a batch's result. An error discards the shard.
func (s *Shard) handleAppend(result appendResult) error {
	s.submitted--

	// The state is ahead of the log and cannot be undone, so after a failure it must be reloaded.
	if result.Err != nil {
		return fmt.Errorf("append to log: %w", result.Err)
	}

	// A failure may precede the results of earlier batches. Submission.End keeps a success from
	// doing so.
	invariant.Check(len(s.inFlight) > 0, "append result without a batch in flight")
	first := s.inFlight[0]
	if result.number != first.number {
		return errOutOfOrder
	}

	s.submittedBytes -= first.header.Size
	s.inFlight[0] = pendingBatch{}
	s.inFlight = s.inFlight[1:]
	if first.rewrite {
		s.rewriting.chunks--
	}

	s.release(first.responses)
	return nil
}

var errOutOfOrder = errors.New("append to log: a batch committed before the previous one")

// release sends responses whose records are committed, or queues them for a ReadIndex round.
func (s *Shard) release(responses []response) {
	for _, a := range responses {
		if a.needsReadIndex {
			s.nextRound = append(s.nextRound, a)
		} else {
			a.send()
		}
	}
}

// startReadIndex starts a ReadIndex round if responses wait for one and none is in progress.
func (s *Shard) startReadIndex() {
	// A response cannot join a round in progress, which may have begun before its state was read.
	if len(s.currentRound) > 0 || len(s.nextRound) == 0 {
		return
	}

	s.currentRound = s.nextRound
	s.nextRound = nil
	s.c.tasks.Go(func() { s.readIndexDone <- s.partition.ReadIndex(s.ctx) })
}

// finishReadIndex sends the current round's responses if it succeeded.
func (s *Shard) finishReadIndex(err error) {
	if err != nil {
		return
	}

	for _, a := range s.currentRound {
		a.send()
	}
	s.currentRound = nil
}

// drain waits for at least backoff and until no submitted batch is outstanding, since the next load
// would miss it. It returns false if leadership in this term is lost or the node shuts down.
func (s *Shard) drain(backoff time.Duration) bool {
	timer := time.NewTimer(backoff)
	defer timer.Stop()

	wake := make(signal, 1)
	s.partition.Watch(wake)
	defer s.partition.Unwatch(wake)

	backoffDone := false
	for s.leads() {
		if backoffDone && s.submitted == 0 {
			return true
		}

		select {
		case <-s.appendResults:
			s.submitted--
		case <-timer.C:
			backoffDone = true
		case <-wake:
			s.partition.Watch(wake)
		case <-s.c.running.Done():
			return false
		}
	}
	return false
}
