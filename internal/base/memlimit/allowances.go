package memlimit

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Allowances gives each partition an allowance, which is the part of a memory limit that it may
// hold. Partitions that release nothing thus leave room for the others. It is safe for concurrent
// use. Call SetLimits before use.
//
// A claim is granted while its partition holds less than its own maximum, its client holds less
// than three quarters of the limit, and
//
//	held by the partition + held by its topic + held by all < limit
//
// One partition therefore stops at a third of the limit and one topic at half, and each further one
// at that part of what is left. The size of the claim does not matter, so small claims cannot
// starve a large one, and each bound is exceeded by at most one claim. A small claim for a topic
// that holds nothing is always granted. The claims of one partition are granted in arrival order,
// except for those whose client is at its bound.
//
// With a limit of 300 MiB and no lower maximum, a partition whose followers have stalled stops at
// 100 MiB. If a partition of another topic stalls too, it stops at 67 MiB, and 133 MiB remain for
// the healthy ones. With one common limit, the first would have taken all and blocked every
// producer.
type Allowances struct {
	limit, partitionMax, smallMax int64

	mu         sync.Mutex
	total      int64
	topics     map[[16]byte]*usage
	partitions map[Partition]*allowance
	blocked    []*allowance // those with waiters, least recently served first
}

// Partition identifies the owner of an allowance.
type Partition struct {
	Topic [16]byte
	Index int32
}

// Client counts the bytes that one client holds, in all allowances of one limit. The zero value
// holds nothing.
type Client struct{ held int64 }

// usage is what a partition or topic holds.
type usage struct {
	held int64
	// owed is what was held at since, less what has been released from then on.
	owed  int64
	since time.Time
}

// allowance is what one partition holds, and the claims that wait for it.
type allowance struct {
	usage
	of      *Allowances
	topic   *usage
	waiters []*Ticket
}

// Claim is a part of a partition's allowance. The zero value holds nothing. A Claim belongs to one
// goroutine at a time.
type Claim struct {
	allowance *allowance
	client    *Client
	bytes     int64
}

// Ticket is a queued claim.
type Ticket struct {
	// Granted is closed once End will succeed.
	Granted chan struct{}
	claim   Claim
}

// SetLimits sets the limit, the maximum of one partition and the size up to which a claim is small,
// all in bytes.
func (s *Allowances) SetLimits(limit, partitionMax, smallMax int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit, s.partitionMax, s.smallMax = limit, partitionMax, smallMax
	s.topics, s.partitions = make(map[[16]byte]*usage), make(map[Partition]*allowance)
}

// Limit returns the limit in bytes.
func (s *Allowances) Limit() int64 { return s.limit }

// Reserved returns the bytes of all claims.
func (s *Allowances) Reserved() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total
}

// TryClaim claims bytes, at least 1, if that needs no wait.
func (s *Allowances) TryClaim(p Partition, client *Client, bytes int64) (Claim, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := (Claim{s.find(p), client, bytes}); s.grant(c) {
		return c, true
	}
	return Claim{}, false
}

// Enqueue queues a claim of bytes, at least 1. The caller must call End on the result.
func (s *Allowances) Enqueue(p Partition, client *Client, bytes int64) *Ticket {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.find(p)
	t := &Ticket{make(chan struct{}), Claim{a, client, bytes}}
	if s.grant(t.claim) {
		close(t.Granted)
		return t
	}
	a.waiters = append(a.waiters, t)
	if len(a.waiters) == 1 {
		s.blocked = append(s.blocked, a)
	}
	return t
}

// End returns the claim if it was granted, and otherwise withdraws it.
func (t *Ticket) End() (Claim, bool) {
	a := t.claim.allowance
	s := a.of
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(a.waiters, t)
	if i < 0 {
		return t.claim, true
	}
	a.waiters = slices.Delete(a.waiters, i, i+1)
	if len(a.waiters) == 0 {
		s.blocked = slices.DeleteFunc(s.blocked, func(b *allowance) bool { return b == a })
	}
	return Claim{}, false
}

// SlowSince returns the earliest time of a call, by any ticket, since which the ticket's partition
// or topic has released less than it held then. It returns now if there is none.
func (t *Ticket) SlowSince(now time.Time) time.Time {
	a := t.claim.allowance
	a.of.mu.Lock()
	defer a.of.mu.Unlock()
	earliest := now
	for _, u := range [...]*usage{&a.usage, a.topic} {
		if u.owed <= 0 {
			u.owed, u.since = u.held, now
		}
		if u.since.Before(earliest) {
			earliest = u.since
		}
	}
	return earliest
}

// Sweep forgets the partitions and topics that hold nothing. Call it periodically.
func (s *Allowances) Sweep() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.partitions, func(_ Partition, a *allowance) bool { return a.held == 0 && len(a.waiters) == 0 })
	clear(s.topics)
	for p, a := range s.partitions {
		s.topics[p.Topic] = a.topic
	}
}

// find returns the allowance of p, which it creates if necessary. The caller holds s.mu.
func (s *Allowances) find(p Partition) *allowance {
	a := s.partitions[p]
	if a == nil {
		if s.topics[p.Topic] == nil {
			s.topics[p.Topic] = new(usage)
		}
		a = &allowance{of: s, topic: s.topics[p.Topic]}
		s.partitions[p] = a
	}
	return a
}

// hasRoom reports whether the partition may hold more. The caller holds s.mu.
func (s *Allowances) hasRoom(a *allowance) bool {
	return a.held < s.partitionMax && a.held+a.topic.held+s.total < s.limit
}

// grant counts c as held if the rule allows it. The caller holds s.mu.
func (s *Allowances) grant(c Claim) bool {
	a := c.allowance
	allowed := s.hasRoom(a) && c.client.held < s.limit-s.limit/4 || a.topic.held == 0 && c.bytes <= s.smallMax
	if allowed {
		c.add(c.bytes)
	}
	return allowed
}

// grantWaiters serves the waiters that the rule now allows. The caller holds s.mu.
func (s *Allowances) grantWaiters() {
	var served []*allowance
	s.blocked = slices.DeleteFunc(s.blocked, func(a *allowance) bool {
		if !s.hasRoom(a) && a.topic.held > 0 {
			return false
		}
		before := len(a.waiters)
		a.waiters = slices.DeleteFunc(a.waiters, func(t *Ticket) bool {
			granted := s.grant(t.claim)
			if granted {
				close(t.Granted)
			}
			return granted
		})
		if n := len(a.waiters); n > 0 && n < before {
			served = append(served, a)
		}
		return len(a.waiters) < before
	})
	s.blocked = append(s.blocked, served...)
}

// add changes all counts that include c. The caller holds c.allowance.of.mu.
func (c Claim) add(bytes int64) {
	c.allowance.held += bytes
	c.allowance.topic.held += bytes
	c.allowance.of.total += bytes
	c.client.held += bytes
}

// Bytes returns the number of bytes currently held.
func (c Claim) Bytes() int64 { return c.bytes }

// Shrink reduces the claim to bytes, which must not be negative. It never grows it.
func (c *Claim) Shrink(bytes int64) {
	back := c.bytes - bytes
	if back <= 0 {
		return
	}
	c.bytes = bytes
	s := c.allowance.of
	s.mu.Lock()
	defer s.mu.Unlock()
	c.add(-back)
	c.allowance.owed -= back
	c.allowance.topic.owed -= back
	s.grantWaiters()
}

// Release frees the whole claim. It is idempotent.
func (c *Claim) Release() { c.Shrink(0) }
