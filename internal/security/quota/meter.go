package quota

import (
	"math"
	"time"
)

// Meter charges the requests of one connection. The connection pauses until its own latest charges
// are paid (KIP-219), so connections that share a quota take turns. A Meter is safe for concurrent
// use, and a nil Meter has no quotas.
type Meter struct {
	limiter *Limiter
	tickets *[Kinds]ticket // of the connection, shared by its Meters
	client  Client
}

// NewMeter returns the meter of a new connection.
func (l *Limiter) NewMeter(c Client) *Meter {
	return &Meter{limiter: l, tickets: new([Kinds]ticket), client: c}
}

// WithID returns the connection's meter for requests with a client ID. The pause stays.
func (m *Meter) WithID(id []byte) *Meter {
	if m.client.ID == string(id) {
		return m
	}
	return &Meter{m.limiter, m.tickets, Client{m.client.User, string(id)}}
}

// Join makes a connection that is new to its bucket pause for the bucket's debt. Otherwise a client
// could escape its quota by reconnecting. It does nothing while the connection pauses for that kind.
func (m *Meter) Join(kind Kind) {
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
	if m == nil {
		return
	}
	l := m.limiter
	now := l.lock()
	defer l.mu.Unlock()
	t := l.find(m.client, kind, now)
	if t.bucket == nil {
		return
	}
	t.bucket.charged += float64(n)
	t.position = t.bucket.charged
	if t.position > t.bucket.paid {
		l.throttled[kind]++
	}
	m.tickets[kind] = t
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
