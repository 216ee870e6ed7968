package producer

import (
	"context"
	"fmt"
	"time"
)

const (
	// cohortSpan is how long a cohort takes new records.
	cohortSpan = 50 * time.Millisecond
	// expiryGrace is how long franz-go may take to fail the records of an expired cohort.
	expiryGrace = time.Second
	// expiryGraceMax replaces expiryGrace while other records are stored. It outlasts franz-go's
	// timeouts for a handshake and a metadata request.
	expiryGraceMax = 3 * requestTimeoutOverhead
)

// cohort enforces delivery.timeout.ms for the records that entered a client at about the same time,
// through a context that they share. franz-go's own timeout counts from a record's timestamp, which
// may be old, and does not interrupt a request. Producer.mu guards the fields after Context.
type cohort struct {
	context.Context
	until   time.Time // end of the span
	records int       // not finished
	timer   *time.Timer
}

// expiry is the error with which franz-go last failed an expired record. It gives the same error,
// which may be that of a metadata request, to the records behind that one.
type expiry struct {
	err  error
	last uint64 // Producer.sent at that time
}

// joinCohort returns the cohort for a record that enters c now. p.mu must be held.
func (p *Producer) joinCohort(c *client, now time.Time) *cohort {
	if c.cohort == nil || now.After(c.cohort.until) {
		ctx, cancel := context.WithCancel(context.Background())
		h := &cohort{Context: ctx, until: now.Add(cohortSpan)}
		p.afterIfUnfinished(h, cohortSpan+p.config.DeliveryTimeout, func() { p.expire(c, h, cancel) })
		c.cohort = h
	}
	c.cohort.records++
	return c.cohort
}

// leaveCohort removes a finished record from its cohort. p.mu must be held.
func (s *send) leaveCohort() {
	s.cohort.records--
	if s.cohort.records == 0 {
		s.cohort.timer.Stop()
		if s.client.cohort == s.cohort {
			s.client.cohort = nil
		}
	}
}

// expire makes franz-go fail the records of h. p.mu must be held.
func (p *Producer) expire(c *client, h *cohort, cancel context.CancelFunc) {
	c.ledger.stopWaiting()
	cancel()
	p.closeIfStuck(c, h, expiryGraceMax)
}

// closeIfStuck closes c unless franz-go fails the expired records of h in time. It does that only
// between attempts, and an attempt can wait for a broker that does not respond. Closing fails the
// records of healthy partitions too, so it waits, up to limit, while c stores batches. p.mu must be
// held.
func (p *Producer) closeIfStuck(c *client, h *cohort, limit time.Duration) {
	before := c.ledger.batchesStored.Load()
	p.afterIfUnfinished(h, expiryGrace, func() {
		if limit > expiryGrace && c.ledger.batchesStored.Load() > before {
			p.closeIfStuck(c, h, limit-expiryGrace)
		} else {
			p.closeClient(c, ErrTimeout)
		}
	})
}

// afterIfUnfinished calls f after d if h still has records. p.mu must be held, and is held for f.
func (p *Producer) afterIfUnfinished(h *cohort, d time.Duration, f func()) {
	h.timer = time.AfterFunc(d, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if h.records > 0 {
			f()
		}
	})
}

// deliveryTimeout returns the cause for a record that failed because it or an older one expired.
func (p *Producer) deliveryTimeout(s *send) error {
	whose := ""
	if s.cohort.Err() == nil {
		whose = " for an earlier record"
	}
	err := fmt.Errorf("%w: no acknowledgment%s within delivery.timeout.ms=%d", ErrTimeout, whose, p.config.DeliveryTimeout.Milliseconds())
	return withProblem(err, s.client.ledger.partitionProblem(s.partitionName()))
}
