package quota

import (
	"math"
	"sync/atomic"
	"time"
)

// Meter charges the requests of one connection. The connection pauses until its own latest charges
// are paid (KIP-219), so connections that share a quota take turns. A Meter is safe for concurrent
// use, and a nil Meter has no quotas.
type Meter struct {
	limiter *Limiter
	client  Client
	*usage
}

// usage is the state of a connection, which its Meters share.
type usage struct {
	tickets [Kinds]ticket
	worked  atomic.Int64 // the time.Duration that ChargeRequest has yet to charge
	// unmuted is the usage of Unmuted, or nil before its first call.
	unmuted atomic.Pointer[usage]
}

// NewMeter returns the meter of a new connection.
func (l *Limiter) NewMeter(c Client) *Meter {
	return &Meter{limiter: l, usage: new(usage), client: c}
}

// WithID returns the connection's meter for requests with a client ID. The pause stays.
func (m *Meter) WithID(id []byte) *Meter {
	if m.client.ID == string(id) {
		return m
	}
	return &Meter{m.limiter, Client{User: m.client.User, ID: string(id)}, m.usage}
}

// Unmuted returns the connection's second meter, whose charges do not count for the Delay of m. Its
// caller holds back only the work that it charges, so that the connection's other requests go on.
func (m *Meter) Unmuted() *Meter {
	if m == nil {
		return nil
	}
	if m.unmuted.Load() == nil {
		m.unmuted.CompareAndSwap(nil, new(usage))
	}
	return &Meter{limiter: m.limiter, client: m.client, usage: m.unmuted.Load()}
}

// Join makes a connection that is new to its bucket pause for the bucket's debt. Otherwise a client
// could escape its quota by reconnecting. It does nothing while the connection pauses for that kind.
func (m *Meter) Join(kind Kind) {
	if !m.limits(kind) {
		return
	}
	l := m.limiter
	now := l.lock()
	defer l.mu.Unlock()
	own := &m.tickets[kind]
	if t := l.find(m.client, kind, now); t.bucket != own.bucket && l.remaining(own, kind, now) == 0 {
		*own = t
	}
}

// Charge records n units. If they exceed the quota, the connection must pause.
func (m *Meter) Charge(kind Kind, n int) {
	if m.limits(kind) {
		m.charge(kind, float64(n))
	}
}

// limits reports whether a quota of a kind may apply. It takes no lock.
func (m *Meter) limits(kind Kind) bool { return m != nil && m.limiter.quotas().has(kind) }

func (m *Meter) charge(kind Kind, n float64) {
	l := m.limiter
	now := l.lock()
	defer l.mu.Unlock()
	t := l.find(m.client, kind, now)
	if t.bucket == nil {
		return
	}
	t.bucket.charged += n
	if kind == RequestTime { // no connection would wait for more debt
		t.bucket.charged = min(t.bucket.charged, t.bucket.paid+t.bucket.rate*ShortDelayMax.Seconds())
	}
	t.position = t.bucket.charged
	if t.position > t.bucket.paid {
		l.throttled[kind]++
	}
	m.tickets[kind] = t
}

// RequestOverhead is the RequestTime of the system calls and scheduling for one request, which
// Work cannot tell from waiting for the client.
const RequestOverhead = 20 * time.Microsecond

// Work measures a step of a request for RequestTime. Goroutines have no CPU clock, so it takes the
// elapsed time, and the step must not wait for records, for other nodes or for the client.
type Work struct {
	meter *Meter // nil if nothing is measured
	start time.Time
}

// StartWork starts to measure a step.
func (m *Meter) StartWork() Work {
	if !m.limits(RequestTime) {
		return Work{}
	}
	return Work{m, m.limiter.now()}
}

// End adds the step to the connection's next ChargeRequest.
func (w Work) End() {
	if w.meter != nil {
		w.meter.worked.Add(int64(max(w.meter.limiter.now().Sub(w.start), 0)))
	}
}

// ChargeRequest charges the RequestTime of one request: RequestOverhead, and the Work that has ended
// since the last call.
func (m *Meter) ChargeRequest() {
	if m.limits(RequestTime) {
		m.charge(RequestTime, 100*(RequestOverhead+time.Duration(m.worked.Swap(0))).Seconds())
	}
}

// TryCharge records n units and reports true, unless the bucket is already in debt. It causes no
// pause.
func (m *Meter) TryCharge(kind Kind, n int) bool {
	if m == nil {
		return true
	}
	l := m.limiter
	now := l.lock()
	defer l.mu.Unlock()
	t := l.find(m.client, kind, now)
	if t.bucket == nil {
		return true
	}
	if t.bucket.until(t.position) > 0 {
		return false
	}
	t.bucket.charged += float64(n)
	return true
}

// Delay returns how long the connection must still pause: whole milliseconds up to DelayMax. A
// change of the quotas changes it.
func (m *Meter) Delay() (delay time.Duration) {
	if m == nil {
		return 0
	}
	l := m.limiter
	now := l.lock()
	defer l.mu.Unlock()
	for kind := range Kinds {
		delay = max(delay, l.remaining(&m.tickets[kind], kind, now))
	}
	return delay
}

// Burst returns the most that the client can use at once without a pause, up to math.MaxInt32.
func (m *Meter) Burst(kind Kind) int {
	if m != nil {
		if _, rate := m.limiter.quotas().match(m.client, kind); rate != 0 {
			return int(min(rate*burstSeconds[kind], math.MaxInt32))
		}
	}
	return math.MaxInt32
}
