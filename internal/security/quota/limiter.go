package quota

import (
	"math"
	"net/netip"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

const (
	// bucketsMax limits a Limiter's buckets, about 200 bytes each plus their names. Beyond it, the
	// further clients of a default quota share one bucket.
	bucketsMax = 50_000
	// sweepMin is the number of buckets below which none is removed.
	sweepMin = 1024
	// DelayMax limits a delay to what throttle_time_ms can hold.
	DelayMax = math.MaxInt32 * time.Millisecond
	// ShortDelayMax limits a delay for RequestTime or Connections, as Kafka's quota window does. No
	// request_percentage can therefore end a consumer's session, or block the request that removes it.
	ShortDelayMax = time.Second
)

// burstSeconds is how much unused quota a bucket keeps. Rare events get Kafka's window of 11 s.
var burstSeconds = [Kinds]float64{ProducedBytes: 1, FetchedBytes: 1, Mutations: 11, ProducerIDs: 11, RequestTime: 1, Connections: 1}

// bucket is a token bucket that can go into debt. It keeps totals and no balance, so that a charge
// is a position in a queue: later charges do not delay it, and a new rate applies to it at once.
// Package golang.org/x/time/rate has neither charges above the burst nor such a change of rate.
//
// Suppose that two connections share a full bucket of 1 MB per second, so charged is 0 and paid is
// 1 MB. The first sends 3 MB, gets position 3 MB and pauses for 2 s. The second sends 1 MB, gets
// position 4 MB and pauses for 3 s, while the first still resumes after 2 s.
type bucket struct {
	first         Client // the client that created it
	rate          float64
	charged, paid float64   // the balance is paid - charged
	updated       time.Time // of paid
}

// refill pays for the time up to now, and reports whether the bucket is as good as a new one.
func (b *bucket) refill(kind Kind, now time.Time) (full bool) {
	limit := b.charged + b.rate*burstSeconds[kind]
	b.paid = min(b.paid+b.rate*max(now.Sub(b.updated).Seconds(), 0), limit)
	b.updated = now
	return b.paid == limit
}

// until returns the time until the charges up to a position are paid, in whole milliseconds.
func (b *bucket) until(position float64) time.Duration {
	millis := math.Ceil((position-b.paid)/b.rate*1000 - 1e-6) // rounding errors are no debt
	return time.Duration(min(max(millis, 0), float64(DelayMax.Milliseconds()))) * time.Millisecond
}

// bucketKey identifies the clients that share a bucket.
type bucketKey struct {
	kind   Kind
	entity Entity // whose quota applies
	client Client // the names that the entity's defaults stand for
	shared bool   // by the entity's clients beyond bucketsMax
}

// ticket is a connection's latest charge of one kind.
type ticket struct {
	client   Client
	entity   Entity
	bucket   *bucket // nil if no quota applied
	position float64
	issued   time.Time
}

// Limiter measures the clients of one node. It is safe for concurrent use.
type Limiter struct {
	quotas func() *Set
	now    func() time.Time

	mu        sync.Mutex // also guards the tickets of Meters
	set       *Set       // from which the buckets have their rates
	buckets   map[bucketKey]*bucket
	sweepAt   int // the number of buckets at which full ones are removed
	swept     time.Time
	throttled [Kinds]int64
}

// NewLimiter returns a limiter for the quotas that a function returns at each use. A step of the
// clock now can only shorten a delay.
func NewLimiter(quotas func() *Set, now func() time.Time) *Limiter {
	return &Limiter{quotas: quotas, now: now, sweepAt: sweepMin}
}

// Stats returns the number of buckets, and how many charges of each kind have exceeded their quota.
func (l *Limiter) Stats() (buckets int, throttled [Kinds]int64) {
	l.lock()
	defer l.mu.Unlock()
	return len(l.buckets), l.throttled
}

// Connect charges a new connection from an address, and returns how long it must wait before it is
// served. If that would exceed ShortDelayMax, Connect charges nothing and reports false.
func (l *Limiter) Connect(address netip.Addr) (delay time.Duration, ok bool) {
	if !l.quotas().has(Connections) {
		return 0, true
	}
	now := l.lock()
	defer l.mu.Unlock()
	t := l.find(Client{ip: address.String()}, Connections, now)
	if t.bucket == nil {
		return 0, true
	}
	if delay = t.bucket.until(t.position + 1); delay > 0 {
		l.throttled[Connections]++
	}
	if delay > ShortDelayMax {
		return ShortDelayMax, false
	}
	t.bucket.charged++
	return delay, true
}

// lock locks mu, applies a change of the quotas to the buckets, and returns the time.
func (l *Limiter) lock() time.Time {
	// The caller has not deferred the unlock yet, so a contained panic would block all clients.
	defer invariant.NoPanic("updating the quotas")

	l.mu.Lock()
	now := l.now()
	set := l.quotas()
	if set == l.set {
		return now
	}
	l.set = set
	for key, b := range l.buckets {
		b.refill(key.kind, now)
		if entity, rate := set.match(b.first, key.kind); entity == key.entity {
			b.rate = rate
		} else {
			delete(l.buckets, key)
			b.paid = math.Inf(1) // ends the waits of its tickets
		}
	}
	return now
}

// find returns a client's ticket at the end of its bucket's queue. The caller must hold mu.
func (l *Limiter) find(c Client, kind Kind, now time.Time) ticket {
	entity, rate := l.set.match(c, kind)
	if rate == 0 {
		return ticket{}
	}
	key := bucketKey{kind: kind, entity: entity}
	if entity.User.Default {
		key.client.User = c.User
	}
	if entity.ClientID.Default {
		key.client.ID = c.ID
	}
	if entity.IP.Default {
		key.client.ip = c.ip
	}
	t := ticket{client: c, entity: entity, bucket: l.buckets[key], issued: now}
	if t.bucket == nil && key.client != (Client{}) && !l.makeRoom(now) {
		key.client, key.shared = Client{}, true
		t.bucket = l.buckets[key]
	}
	if t.bucket == nil {
		if l.buckets == nil {
			l.buckets = make(map[bucketKey]*bucket)
		}
		t.bucket = &bucket{first: c, rate: rate, paid: math.Inf(1)} // refill makes it full
		l.buckets[key] = t.bucket
	}
	t.bucket.refill(kind, now)
	t.position = t.bucket.charged
	return t
}

// makeRoom reports whether a client of a default quota may get its own bucket. It removes only full
// buckets, so that no client can get rid of its debt by inventing client IDs.
func (l *Limiter) makeRoom(now time.Time) bool {
	if len(l.buckets) >= l.sweepAt && now.Sub(l.swept) >= time.Second {
		for key, b := range l.buckets {
			if b.refill(key.kind, now) {
				delete(l.buckets, key)
			}
		}
		l.sweepAt, l.swept = min(max(2*len(l.buckets), sweepMin), bucketsMax), now
	}
	return len(l.buckets) < bucketsMax
}

// remaining returns the time until a ticket is paid, or 0 if another quota now applies to its
// client. The caller must hold mu.
func (l *Limiter) remaining(t *ticket, kind Kind, now time.Time) time.Duration {
	if t.bucket == nil || t.position <= t.bucket.paid {
		return 0
	}
	if entity, _ := l.set.match(t.client, kind); entity != t.entity {
		return 0
	}
	t.bucket.refill(kind, now)
	if kind == RequestTime {
		return min(t.bucket.until(t.position), max(ShortDelayMax-now.Sub(t.issued).Abs().Truncate(time.Millisecond), 0))
	}
	return t.bucket.until(t.position)
}
