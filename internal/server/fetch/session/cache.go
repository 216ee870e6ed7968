// Package session knows the fetch sessions of consumers (KIP-227): which there are, which request may go on with one,
// and which has to go when there is no room. What a session remembers of its partitions is the caller's, and opaque here.
//
// Invariants:
//
//  1. At most Bounds.Sessions are open, and what all of them have together is at most Bounds.Bytes, but for what a request has
//     added to its session and is refused for. Those that end while a request uses them are counted in until it ends.
//  2. One request at a time uses a session, and none uses it with an epoch that another one had.
//  3. Of each session the caller is told once that it may free what the session remembers, and then nobody uses it.
//
// The path of a request: Open or Use → the request is carried out, and may Resize → Release.
package session

import (
	"cmp"
	"errors"
	"math"
	"time"
)

// Errors of Use. The client that gets one begins a new session.
var (
	// ErrNotFound: there is no such session, or not any more (Kafka code 70).
	ErrNotFound = errors.New("no such fetch session")
	// ErrEpoch: the request does not follow the one before it, or that one is still carried out (Kafka code 71).
	ErrEpoch = errors.New("invalid epoch of the fetch session")
	// ErrTopicID: the session has topics by name and the request by id, or the other way round (Kafka code 106).
	ErrTopicID = errors.New("the fetch session does not name topics in this way")
)

// evictionAgeMin is how long a session is safe from larger ones after its begin, and from all others after its last use. It is
// Kafka's.
const evictionAgeMin = 2 * time.Minute

// Bounds bound the sessions of a node.
type Limits struct {
	Sessions int // 0: there are none
	Bytes    int64
}

// Size is what a session has.
type Size struct {
	Partitions int
	Bytes      int64
}

// Session is a fetch session that remembers a State.
type Session[S any] struct {
	// State belongs to the request that uses the session.
	State S

	id, epoch         int32 // epoch is that of the next request
	byID              bool
	created, lastUsed time.Time
	size              Size
	inUse             bool
	ended             bool // while it was in use
}

// ID is what clients name the session by. It is above 0.
func (s *Session[S]) ID() int32 { return s.id }

// Cache has the sessions of a node. It is not safe for concurrent use.
type Cache[S any] struct {
	limits Limits
	newID  func() int32
	open   map[int32]*Session[S]
	size   Size
	// evicted counts the sessions that had to go for others.
	evicted int64
}

// New makes a cache. draw draws a random number above 0: a client that comes with a session of another node, or of an earlier
// run, must not meet a stranger's.
func New[S any](limits Limits, newID func() int32) *Cache[S] {
	return &Cache[S]{limits: limits, newID: newID, open: make(map[int32]*Session[S])}
}

// Figures are how many sessions are open, what all have, and how many had to go for others so far.
func (c *Cache[S]) Stats() (open int, size Size, evicted int64) {
	return len(c.open), c.size, c.evicted
}

// Open makes a session for a request, which uses it; nil when there is no room. What was evicted for it is the caller's to
// free. byID says that the session names topics by id.
func (c *Cache[S]) Open(now time.Time, byID bool, size Size, state S) (s *Session[S], free []S) {
	ok, free := c.makeRoom(now, 1, size.Partitions, size.Bytes)
	if !ok {
		return nil, free
	}
	id := c.newID()
	for c.open[id] != nil {
		id = c.newID()
	}
	s = &Session[S]{State: state, id: id, epoch: 1, byID: byID, created: now, lastUsed: now, inUse: true}
	c.open[id] = s
	c.resize(s, size)
	return s, free
}

// Use gives a session to the request that goes on with it at an epoch.
func (c *Cache[S]) Acquire(id, epoch int32, byID bool) (*Session[S], error) {
	s := c.open[id]
	switch {
	case s == nil:
		return nil, ErrNotFound
	case s.inUse || s.epoch != epoch:
		return nil, ErrEpoch
	case s.byID != byID:
		return nil, ErrTopicID
	}
	s.inUse = true
	if s.epoch++; epoch == math.MaxInt32 {
		s.epoch = 1
	}
	return s, nil
}

// Resize says what a session that is in use has now. It is false when there is no room for that: then the session is to end.
func (c *Cache[S]) Resize(now time.Time, s *Session[S], size Size) (ok bool, free []S) {
	ok, free = c.makeRoom(now, 0, size.Partitions, size.Bytes-s.size.Bytes)
	c.resize(s, size)
	return ok, free
}

// Release ends the use of a session. One that has ended meanwhile is the caller's to free.
func (c *Cache[S]) Release(now time.Time, s *Session[S]) (free []S) {
	s.inUse, s.lastUsed = false, now
	if !s.ended {
		return nil
	}
	c.resize(s, Size{})
	return []S{s.State}
}

// End ends the session of that id, if there is one. It is the caller's to free, now or when its use ends.
func (c *Cache[S]) End(id int32) (free []S) {
	s := c.open[id]
	if s == nil {
		return nil
	}
	delete(c.open, id)
	if s.ended = s.inUse; s.ended {
		return nil
	}
	c.resize(s, Size{})
	return []S{s.State}
}

func (c *Cache[S]) resize(s *Session[S], size Size) {
	c.size.Partitions += size.Partitions - s.size.Partitions
	c.size.Bytes += size.Bytes - s.size.Bytes
	s.size = size
}

// makeRoom evicts sessions until there is room for that many more and for bytes. It spares those that are worth more than one
// of so many partitions.
func (c *Cache[S]) makeRoom(now time.Time, sessions, partitions int, bytes int64) (ok bool, free []S) {
	if sessions > c.limits.Sessions || bytes > c.limits.Bytes {
		return false, nil
	}
	for {
		needBytes := bytes > 0 && c.size.Bytes+bytes > c.limits.Bytes
		if !needBytes && (sessions == 0 || len(c.open)+sessions <= c.limits.Sessions) {
			return true, free
		}
		victim := c.victim(now, partitions, needBytes)
		if victim == nil {
			return false, free
		}
		c.evicted++
		free = append(free, c.End(victim.id)...)
	}
}

// victim finds the session that has to go for one of so many partitions: the one that was used least recently, if that is long
// ago; else the smallest of those that are smaller and not young. Nil: there is none. When memory is scarce it is one that is not
// in use, of which memory comes back at once.
func (c *Cache[S]) victim(now time.Time, partitions int, needBytes bool) *Session[S] {
	var idle, small *Session[S]
	for _, s := range c.open {
		if !s.inUse && now.Sub(s.lastUsed) > evictionAgeMin && (idle == nil || cmp.Or(s.lastUsed.Compare(idle.lastUsed), cmp.Compare(s.id, idle.id)) < 0) {
			idle = s
		}
		if s.inUse && needBytes || now.Sub(s.created) <= evictionAgeMin || s.size.Partitions >= partitions {
			continue
		}
		if small == nil || cmp.Or(cmp.Compare(s.size.Partitions, small.size.Partitions), cmp.Compare(s.id, small.id)) < 0 {
			small = s
		}
	}
	if idle != nil {
		return idle
	}
	return small
}
