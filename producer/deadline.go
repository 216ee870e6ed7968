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
		h.timer = time.AfterFunc(cohortSpan+p.config.DeliveryTimeout, func() { p.expire(c, h, cancel) })
		c.cohort = h
	}
	c.cohort.records++
	return c.cohort
}

// leaveCohort removes a finished record from its cohort. p.mu must be held.
func (s *send) leaveCohort() {
	if s.cohort.records--; s.cohort.records == 0 {
		s.cohort.timer.Stop()
		if s.client.cohort == s.cohort {
			s.client.cohort = nil
		}
	}
}

// expire makes franz-go fail the records of h. It notices that only between attempts, so if it is
// stuck in one, as with a cluster that does not respond, the whole client is closed.
func (p *Producer) expire(c *client, h *cohort, cancel context.CancelFunc) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h.records == 0 {
		return
	}
	c.ledger.noteIgnored() // cancel may interrupt a request
	cancel()
	h.timer = time.AfterFunc(expiryGrace, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if h.records > 0 {
			p.closeClient(c, ErrTimeout)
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
