package coordinator

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

const (
	// queueMax is how many requests wait for a shard; a further one makes its connection wait.
	queueMax = 256
	// wayMax is how many batches are on their way into the log before no request is taken from the queue.
	wayMax = 8
	// batchBytes is how large a batch becomes, unless one record is larger.
	batchBytes = 512 << 10
	// wayBytes is how many bytes of them are with the partition, unless there is one alone. The partition takes more without waiting.
	wayBytes = 16 << 20
	// clockCheckInterval is the time between checks for a wall clock step, in milliseconds.
	clockCheckInterval = 10_000
)

// shard is the state of the groups of one partition of __consumer_offsets, in the one term in which its log was read. It is made,
// loads, serves, and is thrown away. Its fields belong to the goroutine of run, except where they say otherwise.
type shard struct {
	// These never change.
	c         *Coordinator
	place     place
	partition Partition
	term      batch.Term

	// Of any goroutine. serving: the log is read. ended is closed when the state is thrown away.
	queue   chan question
	serving atomic.Bool
	ended   chan struct{}

	ctx    context.Context
	groups *classic.Groups
	// held are the answers that were given since records were taken last. way are the batches on their way, in log order, each
	// with the answers that wait for it; the first submitted of them are with the partition.
	held                      []answer
	way                       []sent
	submitted, submittedBytes int
	made                      int64       // how many batches were made
	landed                    chan landed // one for each that is submitted
	// unsure are the answers that wait until this replica has confirmed that it leads, asked those that wait for the round that
	// runs.
	unsure, asked []answer
	confirmed     chan error
	rewriting     rewriting
	sweeping      sweeping
	expiring      expiring
	clockCheck    classic.Time // when the next check for a wall clock step is due
}

// question is a request as its connection hands it over.
type question func(s *shard, now classic.Time)

// answer is given when it is true. One that rests on the state alone may not be any more, when there is another coordinator.
type answer struct {
	give  func()
	rests bool
}

// sent is a batch on its way into the log.
type sent struct {
	batch   []byte
	header  batch.Header
	number  int64 // of the batches that this state has made
	answers []answer
	rewrite bool // it has live state, written anew
}

// landed is how a batch has ended.
type landed struct {
	partition.Ack
	number int64
}

func (c *Coordinator) newShard(at place, p Partition, term batch.Term) *shard {
	return &shard{
		c: c, place: at, partition: p, term: term,
		queue: make(chan question, queueMax), ended: make(chan struct{}),
		groups: classic.New(c.config.Groups, c.newID, c.timestamp),
		landed: make(chan landed, wayMax), confirmed: make(chan error, 1),
		rewriting: rewriting{trimmed: make(chan struct{}, 1)}, sweeping: sweeping{found: make(chan sweepResult, 1)},
		expiring: expiring{found: make(chan cutoffResult, 1)},
	}
}

// ready says why there is no answer yet, or none any more.
func (s *shard) ready() error {
	if !s.serving.Load() {
		return ErrLoading
	}
	return nil
}

// leads says whether the partition is led in the term of this state.
func (s *shard) leads() bool {
	status := s.partition.Status()
	return status.Ready && status.Term == s.term
}

// run loads the state and serves until that is thrown away, and returns why.
func (s *shard) run() error {
	defer close(s.ended)
	ctx, cancel := context.WithCancel(s.c.running)
	defer cancel()
	s.ctx = ctx
	if err := s.load(); err != nil {
		return err
	}
	s.serving.Store(true)
	return s.serve()
}

func (s *shard) serve() error {
	wake := make(bell, 1)
	s.partition.Watch(wake)
	defer s.partition.Unwatch(wake)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for s.leads() {
		s.arm(timer)
		queue := s.queue
		if len(s.way) >= wayMax {
			queue = nil
		}
		var err error
		select {
		case q := <-queue:
			q(s, s.c.time())
			s.takeWaiting()
		case <-timer.C:
			s.takeWaiting() // a member that has asked in time is not late because this goroutine is
			s.advance()
		case ack := <-s.landed:
			err = s.land(ack)
		case err = <-s.confirmed:
			s.conclude(err)
		case <-s.rewriting.trimmed:
			s.rewriting.end()
		case result := <-s.sweeping.found:
			s.forget(result)
		case result := <-s.expiring.found:
			s.expire(result)
		case <-wake: // the leadership may be lost
			s.partition.Watch(wake)
		case <-s.ctx.Done():
			return errStopping
		}
		if err != nil {
			return err
		}
		if err := s.settle(); err != nil {
			return err
		}
	}
	return ErrNotCoordinator
}

// bell rings when the partition has changed.
type bell chan struct{}

// Changed implements partition.Watcher.
func (b bell) Changed() {
	select {
	case b <- struct{}{}:
	default:
	}
}

// takeWaiting carries out what waits in the queue, so that it shares a batch.
func (s *shard) takeWaiting() {
	for range len(s.queue) {
		(<-s.queue)(s, s.c.time())
	}
}

// arm sets the timer to when something is due next, or to a time before.
func (s *shard) arm(timer *time.Timer) {
	now := s.c.time()
	due := min(s.sweeping.due, s.expiring.due, s.clockCheck)
	if at := s.groups.Deadline(); at != 0 {
		due = min(due, at)
	}
	timer.Reset(time.Duration(max(due-now, 0)) * time.Millisecond)
}

// advance does what is due.
func (s *shard) advance() {
	now := s.c.time()
	if at := s.groups.Deadline(); at != 0 && at <= now {
		s.groups.Advance(now)
	}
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

// hold keeps an answer back until it is true.
func (s *shard) hold(a answer) { s.held = append(s.held, a) }

// settle sends the records off that were made, with the answers that wait for them.
func (s *shard) settle() error {
	if len(s.way) < wayMax {
		s.enqueue(s.groups.TakeRecords(), false)
		s.enqueue(s.rewrite(), true)
		if n := len(s.way); n > 0 {
			s.way[n-1].answers = append(s.way[n-1].answers, s.held...)
		} else {
			s.release(s.held)
		}
		s.held = nil
	}
	s.trim()
	s.confirm()
	return s.submit()
}

// enqueue makes batches of records. Batch timestamps come from this node's own clock, because the
// partition validates them against it; expiry does not use them.
func (s *shard) enqueue(records []classic.Record, rewrite bool) {
	for len(records) > 0 {
		b, header, n := encode(records, s.c.now().UnixMilli())
		s.made++
		s.way = append(s.way, sent{batch: b, header: header, number: s.made, rewrite: rewrite})
		s.rewriting.grow(len(b))
		if rewrite {
			s.rewriting.pieces++
		}
		records = records[n:]
	}
}

// submit hands the next batches to the partition.
func (s *shard) submit() error {
	for s.submitted < min(len(s.way), wayMax) {
		b := &s.way[s.submitted]
		if s.submitted > 0 && s.submittedBytes+b.header.Size > wayBytes {
			return nil
		}
		err := s.partition.Submit(&partition.Submission{
			Batch: b.batch, Header: b.header, MinTimestamp: b.header.BaseTimestamp, Acks: -1, Term: s.term, Done: landing{s.landed, b.number},
		})
		if err != nil {
			return err
		}
		s.submitted++
		s.submittedBytes += b.header.Size
	}
	return nil
}

// landing is where the end of a batch is told. There is room for all that are with the partition.
type landing struct {
	to     chan<- landed
	number int64
}

// Taken implements partition.Done.
func (landing) ReleaseBuffer() {}

// Done implements partition.Done.
func (l landing) Done(ack partition.Ack) { l.to <- landed{ack, l.number} }

// land takes note of how a batch has ended. One that fails may be told before those in front of it: it ends all. Or after one behind
// it, when a majority had to confirm the refusal: then that one ends all.
func (s *shard) land(l landed) error {
	s.submitted--
	if l.Err != nil {
		return fmt.Errorf("append to the log: %w", l.Err)
	}
	invariant.Check(len(s.way) > 0, "a batch was stored that nobody has sent")
	first := s.way[0]
	if l.number != first.number {
		return errPassed
	}
	s.submittedBytes -= first.header.Size
	s.way[0] = sent{}
	s.way = s.way[1:]
	if first.rewrite {
		s.rewriting.pieces--
	}
	s.release(first.answers)
	return nil
}

var errPassed = errors.New("append to the log: a batch was stored, and not the one before it")

// release gives answers whose records are committed; those that rest on the state alone wait for a confirmation.
func (s *shard) release(answers []answer) {
	for _, a := range answers {
		if a.rests {
			s.unsure = append(s.unsure, a)
		} else {
			a.give()
		}
	}
}

// confirm asks whether this replica leads, if somebody waits for that. One round runs at a time.
func (s *shard) confirm() {
	if len(s.asked) > 0 || len(s.unsure) == 0 {
		return
	}
	s.asked, s.unsure = s.unsure, nil
	s.c.tasks.Go(func() { s.confirmed <- s.partition.ReadIndex(s.ctx) })
}

// conclude ends a round.
func (s *shard) conclude(err error) {
	if err != nil {
		return
	}
	for _, a := range s.asked {
		a.give()
	}
	s.asked = nil
}

// drain waits until nothing is on its way into the log any more, which the next state would miss, and at least for a pause. It is
// false when the partition leads no more in this term, or the node stops.
func (s *shard) drain(pause time.Duration) bool {
	timer := time.NewTimer(pause)
	defer timer.Stop()
	wake := make(bell, 1)
	s.partition.Watch(wake)
	defer s.partition.Unwatch(wake)
	for paused := false; s.leads(); {
		if paused && s.submitted == 0 {
			return true
		}
		select {
		case <-s.landed:
			s.submitted--
		case <-timer.C:
			paused = true
		case <-wake:
			s.partition.Watch(wake)
		case <-s.c.running.Done():
			return false
		}
	}
	return false
}
