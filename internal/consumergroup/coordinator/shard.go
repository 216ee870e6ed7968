package coordinator

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// queueMax is the capacity of a shard's request queue. Further requests block their
	// connections.
	queueMax = 256
	// maxInFlight is the number of uncommitted batches at which a shard stops dequeuing requests.
	maxInFlight = 8
	// batchBytes is the target batch size. A larger record has a batch of its own.
	batchBytes = 512 << 10
	// maxSubmittedBytes limits the bytes submitted to the partition, except for a single batch. It
	// is below the size at which Submit blocks.
	maxSubmittedBytes = 16 << 20
	// clockCheckInterval is the time between checks for a wall clock step, in milliseconds.
	clockCheckInterval = 10_000
)

// shard holds the consumer groups of one partition of __consumer_offsets for the term in which it
// was loaded. It is loaded once, serves requests, and is then discarded. Unless noted, its fields
// belong to the goroutine that calls run.
type shard struct {
	// Immutable.
	c         *Coordinator
	id        partitionID
	partition Partition
	term      batch.Term

	// Safe for any goroutine. serving is set once the log is loaded; ended is closed when the shard
	// is discarded, and confirmed when sweeping.refreshed is set.
	queue     chan request
	serving   atomic.Bool
	ended     chan struct{}
	confirmed chan struct{}

	ctx    context.Context
	groups *consumer.Groups
	view   *metadata.View // of the last refreshInputs
	// held are the responses produced since the last TakeRecords. inFlight are the uncommitted
	// batches in log order, each with the responses that wait for it. The first submitted of them
	// have been passed to the partition.
	held                      []response
	inFlight                  []pendingBatch
	submitted, submittedBytes int
	batches                   int64             // number of batches built
	appendResults             chan appendResult // one per submitted batch
	// nextRound are the responses that wait for the next ReadIndex round, currentRound those that
	// wait for the one in progress.
	nextRound, currentRound []response
	readIndexDone           chan error
	finished                chan consumer.Task // tasks that are done
	rewriting               rewriting
	sweeping                sweeping
	expiring                expiring
	clockCheck              store.Time // when the next check for a wall clock step is due
}

// request is a request queued for a shard.
type request func(s *shard, now store.Time)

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

func (c *Coordinator) newShard(at partitionID, p Partition, term batch.Term) *shard {
	return &shard{
		c: c, id: at, partition: p, term: term,
		queue: make(chan request, queueMax), ended: make(chan struct{}),
		groups: c.newGroups(), confirmed: make(chan struct{}), finished: make(chan consumer.Task),
		appendResults: make(chan appendResult, maxInFlight), readIndexDone: make(chan error, 1),
		rewriting: rewriting{trimmed: make(chan struct{}, 1)}, sweeping: sweeping{found: make(chan sweepResult, 1)},
		expiring: expiring{found: make(chan cutoffResult, 1)},
	}
}

// ready returns ErrLoading until the shard is loaded.
func (s *shard) ready() error {
	if !s.serving.Load() {
		return ErrLoading
	}
	return nil
}

// leads reports whether this node leads the partition in the shard's term.
func (s *shard) leads() bool {
	status := s.partition.Status()
	return status.Ready && status.Term == s.term
}

// run loads the shard and serves requests. It returns the reason for discarding the shard.
func (s *shard) run() error {
	defer close(s.ended)
	ctx, cancel := context.WithCancel(s.c.running)
	defer cancel()
	s.ctx = ctx
	if err := s.load(); err != nil {
		return err
	}
	s.logMove("coordinator loaded consumer groups")
	s.serving.Store(true)
	return s.serve()
}

func (s *shard) serve() error {
	wake := make(wakeup, 1)
	s.partition.Watch(wake)
	defer s.partition.Unwatch(wake)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for s.leads() {
		s.arm(timer)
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
			s.advance()
		case ack := <-s.appendResults:
			err = s.handleAppend(ack)
		case err = <-s.readIndexDone:
			s.finishReadIndex(err)
		case <-s.rewriting.trimmed:
			s.rewriting.end()
		case result := <-s.sweeping.found:
			s.finishSweep(result)
		case result := <-s.expiring.found:
			s.expire(result)
		case task := <-s.finished:
			s.groups.Finish(s.c.time(), task)
		case <-wake: // leadership may have been lost
			s.partition.Watch(wake)
		case <-s.ctx.Done():
			return errStopping
		}
		if err != nil {
			return err
		}
		if err := s.flush(); err != nil {
			return err
		}
	}
	return ErrNotCoordinator
}

// wakeup signals a change of the partition.
type wakeup chan struct{}

// Changed implements partition.Watcher.
func (b wakeup) Changed() {
	select {
	case b <- struct{}{}:
	default:
	}
}

// execute runs a request, with metadata at least as new as its sender has seen.
func (s *shard) execute(q request) {
	s.refreshInputs()
	q(s, s.c.time())
}

// drainQueue executes the queued requests, so that their records share a batch.
func (s *shard) drainQueue() {
	for range len(s.queue) {
		s.execute(<-s.queue)
	}
}

// arm sets the timer to the next deadline or earlier.
func (s *shard) arm(timer *time.Timer) {
	now := s.c.time()
	due := min(s.sweeping.due, s.expiring.due, s.clockCheck)
	if at := s.groups.Deadline(); at != 0 {
		due = min(due, at)
	}
	timer.Reset(time.Duration(max(due-now, 0)) * time.Millisecond)
}

// advance runs the timed work that is due.
func (s *shard) advance() {
	now := s.c.time()
	s.groups.Advance(now)
	if s.sweeping.due <= now {
		s.sweep()
	}
	if s.expiring.due <= now {
		s.askCutoff()
	}
	if s.clockCheck <= now {
		s.groups.CorrectTimestamps(now)
		s.clockCheck = now + clockCheckInterval
	}
}

// hold defers a response until the records produced so far are committed.
func (s *shard) hold(a response) { s.held = append(s.held, a) }

// flush batches and submits new records, and attaches the held responses to the last batch.
func (s *shard) flush() error {
	if len(s.inFlight) < maxInFlight {
		s.holdEvents()
		s.enqueue(s.groups.TakeRecords(), false)
		s.enqueue(s.rewrite(), true)
		if n := len(s.inFlight); n > 0 {
			s.inFlight[n-1].responses = append(s.inFlight[n-1].responses, s.held...)
		} else {
			s.release(s.held)
		}
		s.held = nil
	}
	s.trim()
	s.startTasks()
	s.startReadIndex()
	return s.submit()
}

// enqueue makes batches of records. Batch timestamps come from this node's own clock, because the
// partition validates them against it; expiry does not use them.
func (s *shard) enqueue(records []store.Record, rewrite bool) {
	for len(records) > 0 {
		b, header, n := encode(records, s.c.now().UnixMilli())
		s.batches++
		s.inFlight = append(s.inFlight, pendingBatch{batch: b, header: header, number: s.batches, rewrite: rewrite})
		s.rewriting.grow(len(b))
		if rewrite {
			s.rewriting.chunks++
		}
		records = records[n:]
	}
}

// submit passes the next batches to the partition.
func (s *shard) submit() error {
	for s.submitted < min(len(s.inFlight), maxInFlight) {
		b := &s.inFlight[s.submitted]
		if s.submitted > 0 && s.submittedBytes+b.header.Size > maxSubmittedBytes {
			return nil
		}
		err := s.partition.Submit(&partition.Submission{
			Batch: b.batch, Header: b.header, MinTimestamp: b.header.BaseTimestamp, Acks: -1, Term: s.term, Done: appendWaiter{s.appendResults, b.number},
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
func (l appendWaiter) Done(ack partition.Ack) { l.to <- appendResult{ack, l.number} }

// handleAppend processes a batch's result. Any failure discards the shard. Results can arrive out
// of order: a failure may precede earlier batches' results, and a rejection that waits for
// ReadIndex may follow a later batch's success, which then discards the shard.
func (s *shard) handleAppend(l appendResult) error {
	s.submitted--
	if l.Err != nil {
		return fmt.Errorf("append to log: %w", l.Err)
	}
	invariant.Check(len(s.inFlight) > 0, "append result without a batch in flight")
	first := s.inFlight[0]
	if l.number != first.number {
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
func (s *shard) release(responses []response) {
	for _, a := range responses {
		if a.needsReadIndex {
			s.nextRound = append(s.nextRound, a)
		} else {
			a.send()
		}
	}
}

// startReadIndex starts a ReadIndex round if responses wait for one and none is in progress.
func (s *shard) startReadIndex() {
	if len(s.currentRound) > 0 || len(s.nextRound) == 0 {
		return
	}
	s.currentRound, s.nextRound = s.nextRound, nil
	s.c.tasks.Go(func() { s.readIndexDone <- s.partition.ReadIndex(s.ctx) })
}

// finishReadIndex sends the current round's responses if it succeeded.
func (s *shard) finishReadIndex(err error) {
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
func (s *shard) drain(backoff time.Duration) bool {
	timer := time.NewTimer(backoff)
	defer timer.Stop()
	wake := make(wakeup, 1)
	s.partition.Watch(wake)
	defer s.partition.Unwatch(wake)
	for backoffDone := false; s.leads(); {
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

// workersMax limits the steps of tasks that run at once on a node.
const workersMax = 2

// startTasks runs the new tasks of the shard's groups, each on its own goroutine. consumer.Groups
// limits their number.
func (s *shard) startTasks() {
	for _, task := range s.groups.TakeTasks() {
		s.c.tasks.Go(func() { s.runTask(task) })
	}
}

// runTask waits for its turn before each step, so that a slow regex cannot hold up other tasks.
func (s *shard) runTask(task consumer.Task) {
	for done := false; !done; {
		select {
		case s.c.workers <- struct{}{}:
		case <-s.ctx.Done():
			return
		}
		done = task.Step()
		<-s.c.workers
	}
	select {
	case s.finished <- task:
	case <-s.ctx.Done():
	}
}

// expiring schedules offset expiry. Each round asks the node for a new cutoff, outside the shard's
// goroutine. One round runs at a time.
type expiring struct {
	due   store.Time
	found chan cutoffResult
}

type cutoffResult struct {
	now, cutoff time.Time
	err         error
}

// scheduleExpiry sets the time of the next round.
func (s *shard) scheduleExpiry() {
	s.expiring.due = s.c.time() + store.Time(s.c.config.Offsets.ExpiryInterval())
}

// askCutoff starts a round, unless there is nothing that could expire or no space for tombstones.
func (s *shard) askCutoff() {
	if s.groups.Len() == 0 || s.c.diskFull() {
		s.scheduleExpiry()
		return
	}
	s.expiring.due = math.MaxInt64
	s.c.tasks.Go(func() {
		now, cutoff, err := s.c.node.OffsetExpiryCutoff(s.ctx)
		s.expiring.found <- cutoffResult{now, cutoff, err}
	})
}

// expire ends a round.
func (s *shard) expire(result cutoffResult) {
	s.scheduleExpiry()
	if result.err != nil {
		s.c.log.Debug("offset expiry postponed", "partition", s.id.index, "error", result.err)
		return
	}
	s.groups.Expire(s.c.time(), store.Horizon{
		Now: store.Timestamp(result.now.UnixMilli()), Cutoff: store.Timestamp(result.cutoff.UnixMilli()),
	})
}
