package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// batchBytesMin replaces a lower batch.size, above which almost every record would be.
const batchBytesMin = 512

// sender takes batches to their leaders until each has a result. franz-go gives it connections, logins
// and the encoding of requests.
//
// It has no goroutine of its own. Whatever changes its state calls dispatch, which starts the requests
// that are due and sets one timer for the rest. Its methods need mu, unless their comments say otherwise.
type sender struct {
	mu         *sync.Mutex // the producer's
	config     *producerconfig.Config
	options    *producerconfig.Options
	backoff    func(failures int) time.Duration
	kafka      *kgo.Client
	compressor kgo.Compressor     // nil without compression
	finish     func(*recordBatch) // gets each batch once its result is final, with mu held
	background sync.WaitGroup

	// calls is the context of the requests other than Produce. abort ends and replaces it.
	calls    context.Context
	endCalls context.CancelCauseFunc
	closed   bool

	topics  map[string]*topic
	active  []*partition // those that have batches
	nodes   map[int32]*node
	created uint64 // the number of batches so far
	waiters int    // flushes and blocked sends, which suspend linger.ms

	// id is for the partitions that start their sequences. They keep theirs until they fail.
	id      producerID
	idJob   job
	refresh job

	timer  *time.Timer
	wakeAt time.Time // of timer; zero if it is not set

	problem   error // the last failure that belongs to no partition, until a batch is stored
	hasFailed bool  // some batch has failed
}

// add appends a record to a partition. If that has started a new batch, it returns the batch, and the
// caller must then call schedule.
func (s *sender) add(p *partition, r *encodableRecord, rest send) *recordBatch {
	if n := len(p.batches); n == 0 {
		s.active = append(s.active, p)
	} else if b := p.batches[n-1]; b.state == batchOpen {
		// Unlike time.Now, this reads only one clock.
		if b.add(r, b.created.UnixNano()+int64(time.Since(b.created)), rest) {
			return nil
		}
		b.state = batchQueued
	}

	s.created++
	b := newBatch(p, s.created, time.Now())
	b.add(r, b.created.UnixNano(), rest)
	p.batches = append(p.batches, b)

	// Records above batch.size share batches too, or each would need a request of its own.
	b.bytesMax = min(p.topic.bytesMax, s.config.RecordLimit(p.topic.name).BatchBytesMax()-producerconfig.LengthPrefixBytes)
	if usual := max(s.config.BatchBytes, batchBytesMin); len(b.data) <= usual {
		b.bytesMax = min(b.bytesMax, usual)
	}
	return b
}

// schedule follows the creation of a batch. It avoids dispatch, which looks at all partitions, unless a
// request can start now.
func (s *sender) schedule(b *recordBatch) {
	p := b.partition
	followsFull := len(p.batches) > 1 && p.batches[len(p.batches)-2].state == batchQueued

	switch {
	case s.isBusy(p.leader):
		s.wake(b.created.Add(s.config.DeliveryTimeout))
	case s.config.Linger == 0, s.waiters > 0, followsFull:
		s.dispatch()
	default:
		s.wake(b.created.Add(s.config.Linger))
	}
}

// isBusy reports whether a broker has no room for another request. dispatch runs when that changes.
func (s *sender) isBusy(broker int32) bool {
	n := s.nodes[broker]
	return n != nil && !n.hasRoom(s.config)
}

// dispatch delivers the results that are final, and starts the requests that are due.
func (s *sender) dispatch() {
	now := time.Now()
	s.active = slices.DeleteFunc(s.active, func(p *partition) bool {
		s.advance(p, now)
		return len(p.batches) == 0
	})
	if s.closed {
		return
	}

	for _, p := range s.active {
		s.offer(p, now)
	}
	for _, n := range s.nodes {
		if r := n.nextRequest(s.config); r != nil {
			s.start(r)
		}
	}

	if len(s.topics) > 0 && s.begin(&s.refresh, now) {
		s.startRefresh(now)
	}
}

// advance finishes the first batches of a partition, as far as they have a result or have run out of
// time or retries.
func (s *sender) advance(p *partition, now time.Time) {
	for len(p.batches) > 0 {
		if b := p.popFinished(); b != nil {
			s.finish(b)
			continue
		}

		first := p.batches[0]
		deadline := first.created.Add(s.config.DeliveryTimeout)
		switch {
		case !now.Before(deadline):
			if first.failure == nil {
				s.fail(p, s.timeoutError(p, " for an earlier record"))
				first.failure = s.timeoutError(p, "")
			}
			p.abandon()
		case first.state == batchQueued && first.failures > s.config.Retries:
			s.fail(p, withProblem(fmt.Errorf("no acknowledgment after retries=%d", s.config.Retries), first.response.err))
		default:
			s.wake(deadline)
			return
		}
	}
}

func (s *sender) timeoutError(p *partition, whose string) error {
	err := fmt.Errorf("%w: no acknowledgment%s within delivery.timeout.ms=%d", ErrTimeout, whose, s.config.DeliveryTimeout.Milliseconds())
	return withProblem(err, s.problemOf(p))
}

// problemOf returns the best explanation for why a partition stores nothing, or nil.
func (s *sender) problemOf(p *partition) error {
	switch {
	case isRefusal(s.problem):
		return s.problem
	case p.leader == unknown:
		return cmp.Or[error](p.problem, s.problem, kerr.LeaderNotAvailable)
	}
	return cmp.Or(p.problem, s.problem)
}

// anyProblem is problemOf for any partition that has batches.
func (s *sender) anyProblem() error {
	for _, p := range s.active {
		if p.problem != nil {
			return s.problemOf(p)
		}
	}
	return s.problem
}

// offer passes the next batch of a partition to its leader's node, or arranges for what it lacks.
func (s *sender) offer(p *partition, now time.Time) {
	b := p.next(s.config.InFlight)
	if b == nil || s.isBusy(p.leader) {
		return
	}

	needsID := s.config.Idempotence && p.id == noProducerID && s.id == noProducerID
	if needsID && s.begin(&s.idJob, now) {
		s.startInitProducerID()
	}
	if p.leader == unknown {
		s.refreshSoon()
	}
	if needsID || p.leader == unknown {
		return
	}

	n := s.nodes[p.leader]
	if n == nil {
		n = &node{id: p.leader}
		s.nodes[p.leader] = n
	}
	for _, retryAt := range [...]time.Time{p.retryAt, n.retryAt} {
		if now.Before(retryAt) {
			s.wake(retryAt)
			return
		}
	}

	lingerEnd := b.created.Add(s.config.Linger)
	isDue := b.state != batchOpen || s.waiters > 0 || !now.Before(lingerEnd)
	if !isDue {
		s.wake(lingerEnd)
	}
	n.offer(b, isDue)
}

// wake makes sure that dispatch is called at that time or earlier.
func (s *sender) wake(at time.Time) {
	if !s.wakeAt.IsZero() && !at.Before(s.wakeAt) {
		return
	}

	s.wakeAt = at
	if s.timer != nil {
		s.timer.Reset(time.Until(at))
		return
	}
	s.timer = time.AfterFunc(time.Until(at), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.wakeAt = time.Time{}
		s.dispatch()
	})
}

// suspendLinger suspends linger.ms until resumeLinger is called.
func (s *sender) suspendLinger() {
	s.waiters++
	s.dispatch()
}

func (s *sender) resumeLinger() { s.waiters-- }

// endAttempt takes the response of a broker for one batch. The caller must then call dispatch.
func (s *sender) endAttempt(b *recordBatch, node int32, r response) {
	p := b.partition
	if r.err == nil {
		s.problem = nil
	}

	switch p.endAttempt(b, node, r) {
	case verdictNone:
	case verdictFailAll:
		s.fail(p, explainSecurity(s.config.Security, p.topic.name, r.err))
	case verdictFailFirst:
		s.failFirst(p, 1, r.err)
	case verdictRetry:
		p.retryAt = time.Now().Add(s.backoff(b.failures))
		if r.leader.LeaderID >= 0 && r.leader.LeaderEpoch > p.leaderEpoch {
			p.setLeader(r.leader.LeaderID, r.leader.LeaderEpoch)
		} else {
			p.leaderEpoch = unknown
			s.refreshSoon()
		}
	}
}

// idErrors are those after which a new epoch is not enough, because the broker does not accept the
// producer ID itself, or another producer may have it too.
var idErrors = []*kerr.Error{
	kerr.ClusterAuthorizationFailed, kerr.InvalidProducerEpoch, kerr.InvalidProducerIDMapping,
	kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, kerr.UnknownServerError,
}

// fail fails all batches of a partition. The caller must then call dispatch.
func (s *sender) fail(p *partition, cause error) {
	if len(p.batches) > 0 {
		s.failFirst(p, len(p.batches), cause)
	}
}

// failFirst is fail for the first count batches, behind which none may have been sent.
func (s *sender) failFirst(p *partition, count int, cause error) {
	if s.options.StopAtFailure {
		count = len(p.batches)
	}

	s.hasFailed = true
	spent := p.fail(count, cause)

	code, _ := errors.AsType[*kerr.Error](cause)
	switch {
	case spent.id == s.id.id && slices.Contains(idErrors, code):
		s.id = noProducerID
	case spent == s.id:
		s.id = s.id.next()
	}
}

// abort fails all batches, and ends the requests that sends and lookups wait for. The sender remains
// usable.
func (s *sender) abort(cause error) {
	s.endCalls(cause)
	s.calls, s.endCalls = context.WithCancelCause(context.Background())

	for _, p := range s.active {
		s.fail(p, cause)
	}
	s.dispatch()
}

// close fails all batches without waiting for responses, and closes the connections. The caller must
// not hold mu.
func (s *sender) close() {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		s.endCalls(ErrClosed)

		for _, p := range s.active {
			s.fail(p, withProblem(ErrClosed, s.problemOf(p)))
			p.abandon()
		}
		s.dispatch()

		if s.timer != nil {
			s.timer.Stop()
		}
		s.background.Go(s.kafka.Close)
	}
	s.mu.Unlock()

	s.background.Wait()
}
