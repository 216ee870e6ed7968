package catchup

import (
	"container/list"
	"slices"
	"sync"
	"time"
)

const (
	// maxLearners is how many learners a node's leaders let catch up at once. More would finish no
	// sooner in total, and each of them later.
	maxLearners = 16
	// slotTimeout is how long a learner keeps its slot without asking for a round.
	slotTimeout = 10 * time.Second
	// tickInterval is how often a leader asks again for a learner that has to wait.
	tickInterval = 100 * time.Millisecond
	// throttleBurst is for how long an unused rate adds up. Throttled learners may ask only once
	// per tick.
	throttleBurst = 2 * tickInterval
	// throttleRetry is the minimum time until a throttled learner asks again.
	throttleRetry = tickInterval / 10
)

// Throttle limits what a learner is sent to catch up, in bytes per second. As much as its Raft
// group appends meanwhile comes on top, so that the learner catches up at any rate. 0 means no
// limit.
type Throttle struct {
	// Rate is shared by the learners of all leaders on this node. It applies only if the others are
	// 0.
	Rate int64
	// LeaderRate is shared by those that have one, and FollowerRate by those on one node.
	LeaderRate, FollowerRate int64
}

// learnerThrottle is the part of a Budget that limits learners.
type learnerThrottle struct {
	mu             sync.Mutex
	active         []*slot
	repairs, moves list.List // of waiting *slot, oldest first

	shared, leader bucket
	followers      map[uint32]*bucket
}

// slot is a learner's place among the maxLearners. The throttle's lock guards its fields.
type slot struct {
	wake   func() // called when the slot becomes active; must not block
	active bool
	usedAt time.Time
	queue  *list.List
	place  *list.Element
}

// bucket is a token bucket that may go into debt, since the size of a round is known only
// afterward.
type bucket struct {
	bytes    float64
	filledAt time.Time
	// repairAt is when a learner for a repair last found it empty.
	repairAt time.Time
}

// grant is the permission to read one round of about bytes.
type grant struct {
	bytes   int
	buckets []*bucket // those charged with bytes
	live    bool      // the round makes up for new entries, and is not charged
}

// learner is a leader's state for throttling one follower.
type learner struct {
	slot    *slot
	grant   grant
	retryAt time.Time
	// madeUp is the part of Sender.proposedBytes that gives the learner no further live round.
	madeUp int64
}

// acquire reports whether s is active, and queues it otherwise. A move yields to a waiting repair.
func (t *learnerThrottle) acquire(now time.Time, s *slot, repair bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	queue := &t.moves
	if repair {
		queue = &t.repairs
	}
	s.usedAt = now
	switch {
	case s.active && !repair && t.repairs.Len() > 0:
		s.active, s.queue, s.place = false, queue, queue.PushFront(s)
	case !s.active && s.queue != queue:
		s.dequeue()
		s.queue, s.place = queue, queue.PushBack(s)
	}
	t.activate(now)
	return s.active
}

// release gives up a slot, whether it is active or waiting.
func (t *learnerThrottle) release(now time.Time, s *slot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.dequeue()
	s.active = false
	t.activate(now)
}

func (s *slot) dequeue() {
	if s.queue != nil {
		s.queue.Remove(s.place)
		s.queue, s.place = nil, nil
	}
}

// activate expires unused slots, whose owners may hang, and fills the free ones.
func (t *learnerThrottle) activate(now time.Time) {
	t.active = slices.DeleteFunc(t.active, func(s *slot) bool {
		s.active = s.active && now.Sub(s.usedAt) < slotTimeout
		return !s.active
	})
	for _, queue := range []*list.List{&t.repairs, &t.moves} {
		for queue.Len() > 0 && len(t.active) < maxLearners {
			s := queue.Front().Value.(*slot)
			s.dequeue()
			s.active, s.usedAt = true, now
			t.active = append(t.active, s)
			s.wake()
		}
	}
}

// take grants a round to a learner on a node, unless one of its rates is used up or a repair waits
// for it.
func (t *learnerThrottle) take(now time.Time, node uint32, limits Throttle, repair bool) (_ grant, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g, ok := grant{bytes: roundBytes}, true
	limit := func(b *bucket, rate int64) {
		b.fill(now, rate)
		if b.bytes <= 0 && repair {
			b.repairAt = now
		}
		ok = ok && b.bytes > 0 && (repair || now.Sub(b.repairAt) > throttleBurst)
		g.buckets = append(g.buckets, b)
		g.bytes = int(min(int64(g.bytes), max(rate/int64(time.Second/tickInterval), 1)))
	}
	if limits.LeaderRate > 0 {
		limit(&t.leader, limits.LeaderRate)
	}
	if limits.FollowerRate > 0 {
		if t.followers[node] == nil {
			t.followers[node] = &bucket{}
		}
		limit(t.followers[node], limits.FollowerRate)
	}
	if len(g.buckets) == 0 && limits.Rate > 0 {
		limit(&t.shared, limits.Rate)
	}
	if ok {
		g.charge(g.bytes)
	}
	return g, ok
}

// settle charges the buckets of g with the bytes that were read instead of those granted.
func (t *learnerThrottle) settle(g grant, bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	g.charge(bytes - g.bytes)
}

func (g grant) charge(bytes int) {
	for _, b := range g.buckets {
		b.bytes -= float64(bytes)
	}
}

func (b *bucket) fill(now time.Time, rate int64) {
	if now.After(b.filledAt) {
		b.bytes = min(b.bytes+float64(rate)*now.Sub(b.filledAt).Seconds(), float64(rate)*throttleBurst.Seconds())
		b.filledAt = now
	}
}

// grantRound reports whether the next round may be read for a follower, and sets its grant. A
// leader must ask again when woken and on every tick.
func (s *Sender) grantRound(now time.Time, v *Follower) (ok bool) {
	l := &v.throttled
	if !v.Learner || s.cfg.Throttle == nil {
		l.grant = grant{bytes: roundBytes}
		return true
	}
	if l.slot == nil {
		l.slot, l.madeUp = &slot{wake: s.cfg.Jobs.Wake}, s.proposedBytes
	}
	if s.needsSlot(v) && !s.cfg.Budget.learners.acquire(now, l.slot, s.leader.Repairs()) {
		l.madeUp = s.proposedBytes
		return false
	}
	if live := s.proposedBytes - l.madeUp; live >= minRoundBytes {
		l.grant = grant{bytes: int(min(live, roundBytes)), live: true}
		return true
	}
	if now.Before(l.retryAt) {
		return false
	}
	if l.grant, ok = s.cfg.Budget.learners.take(now, nodeOf(v.ID), s.cfg.Throttle(nodeOf(v.ID)), s.leader.Repairs()); !ok {
		l.retryAt = now.Add(throttleRetry)
	}
	return ok
}

// needsSlot reports whether a follower counts toward maxLearners. A learner that waits for disk
// space does not, or it would hold up the copies that fit. It is sent only snapshots, which may
// free space.
func (s *Sender) needsSlot(v *Follower) bool {
	_, full := s.leader.FullFollower(v.ID)
	return v.Learner && !full
}

// settleRound accounts for the bytes that were read under a follower's grant.
func (s *Sender) settleRound(v *Follower, bytes int) {
	if l := &v.throttled; l.grant.live {
		l.madeUp += int64(bytes)
	} else if len(l.grant.buckets) > 0 {
		s.cfg.Budget.learners.settle(l.grant, bytes)
	}
}

// releaseSlot lets another learner catch up in place of a follower.
func (s *Sender) releaseSlot(now time.Time, v *Follower) {
	if l := &v.throttled; l.slot != nil {
		s.cfg.Budget.learners.release(now, l.slot)
		l.slot = nil
	}
}
