// Package session is the cache of incremental fetch sessions (KIP-227). It validates session epochs
// and chooses sessions to evict. The partitions of a session are opaque caller state.
//
// Invariants:
//
//  1. At most Limits.Sessions are open, and their total size is at most Limits.Bytes, apart from
//     growth that Resize has just rejected. A session that ends while in use counts until it is
//     released.
//  2. Only one request uses a session at a time, and no epoch is used twice.
//  3. Each session's state is returned for freeing exactly once, when it is not in use.
//
// A request calls Open or Acquire, optionally Resize, and then Release.
package session

import (
	"cmp"
	"errors"
	"math"
	"time"
)

// Errors of Acquire. A client that gets one starts a new session.
var (
	// ErrNotFound means that the session does not exist or has ended (Kafka code 70).
	ErrNotFound = errors.New("fetch session not found")
	// ErrEpoch means that the epoch is not the next one, or that the previous request is still
	// running (Kafka code 71).
	ErrEpoch = errors.New("invalid fetch session epoch")
	// ErrTopicID means that the request names topics by ID and the session by name, or vice versa
	// (Kafka code 106).
	ErrTopicID = errors.New("fetch session mixes topic names and IDs")
)

// evictionAgeMin protects a session from larger ones after its creation, and from all others after
// its last use. The value is Kafka's.
const evictionAgeMin = 2 * time.Minute

// Limits caps the number and total size of a node's sessions.
type Limits struct {
	Sessions int // 0 disables sessions
	Bytes    int64
}

// Size is the size of one or more sessions.
type Size struct {
	Partitions int
	Bytes      int64
}

// Session is a fetch session with caller state of type S.
type Session[S any] struct {
	// State belongs to the request that has acquired the session.
	State S

	id, epoch         int32 // epoch is the one expected next
	byID              bool
	created, lastUsed time.Time
	size              Size
	inUse             bool
	ended             bool // ended while in use
}

// ID returns the session ID, which is positive.
func (s *Session[S]) ID() int32 { return s.id }

// Cache holds a node's sessions. It is not safe for concurrent use.
type Cache[S any] struct {
	limits Limits
	newID  func() int32
	open   map[int32]*Session[S]
	size   Size
	// evicted counts the sessions evicted so far.
	evicted int64
}

// New returns an empty cache. newID must return a random positive number, so that a session ID from
// another node or an earlier run does not match another client's session.
func New[S any](limits Limits, newID func() int32) *Cache[S] {
	return &Cache[S]{limits: limits, newID: newID, open: make(map[int32]*Session[S])}
}

// Stats returns the number of open sessions, their total size, and the number of evictions.
func (c *Cache[S]) Stats() (open int, size Size, evicted int64) {
	return len(c.open), c.size, c.evicted
}

// Open creates and acquires a session, or returns nil if the cache is full. The caller must free
// the evicted states. byID says whether the session names topics by ID.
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

// State returns the state of an open session, which another request may be using.
func (c *Cache[S]) State(id int32) (state S, ok bool) {
	if s := c.open[id]; s != nil {
		return s.State, true
	}
	return state, false
}

// Acquire gives a session to the request that continues it at epoch.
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
	s.epoch++
	if epoch == math.MaxInt32 {
		s.epoch = 1
	}
	return s, nil
}

// Resize sets the size of an acquired session. If ok is false the session does not fit and the
// caller must end it. The caller must free the evicted states.
func (c *Cache[S]) Resize(now time.Time, s *Session[S], size Size) (ok bool, free []S) {
	ok, free = c.makeRoom(now, 0, size.Partitions, size.Bytes-s.size.Bytes)
	c.resize(s, size)
	return ok, free
}

// Release gives up an acquired session. If the session has ended meanwhile, Release returns its
// state for the caller to free.
func (c *Cache[S]) Release(now time.Time, s *Session[S]) (free []S) {
	s.inUse, s.lastUsed = false, now
	if !s.ended {
		return nil
	}
	c.resize(s, Size{})
	return []S{s.State}
}

// End ends a session, if it exists. Its state is returned for freeing, here or, if it is in use, by
// Release.
func (c *Cache[S]) End(id int32) (free []S) {
	s := c.open[id]
	if s == nil {
		return nil
	}
	delete(c.open, id)
	s.ended = s.inUse
	if s.ended {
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

// makeRoom evicts sessions until the given additional sessions and bytes fit. partitions is the
// size of the session that needs the room; see victim.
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

// victim returns the session to evict for one of the given partition count, or nil. It prefers the
// least recently used session if that is stale, and otherwise the smallest one that is smaller and
// not new. With needBytes it skips sessions in use, whose memory is not freed at once.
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
