package audit

import (
	"sync"
	"time"
)

// The limits of a Recent.
const (
	RecentMax          = 1000 // entries
	RecentPerClientMax = 100
	// RecentAge is how long an entry is listed after its last repetition.
	RecentAge = 24 * time.Hour
)

// Recent keeps the latest failures in memory, and merges those with the same key.
//
// A client at its limit replaces its own oldest entry. Any other client replaces, once the table is
// full, an expired entry or else the oldest one of the clients that have the most. So a flood costs
// only the client that causes it. The zero value is ready and holds no memory. It is safe for
// concurrent use.
type Recent[Key comparable] struct {
	mu      sync.Mutex
	entries []*recentEntry[Key]
	byKey   map[Key]*recentEntry[Key]
	clients map[string]*recentClient
	dropped time.Time // the latest Last of an entry that was replaced
}

// Repeated is a failure with its repetitions.
type Repeated[Key comparable] struct {
	Key         Key
	Message     string // of the last repetition
	Count       int64
	First, Last time.Time
}

type recentEntry[Key comparable] struct {
	Repeated[Key]
	client *recentClient
}

type recentClient struct {
	name    string
	entries int
}

// Add records a failure of a client. The caller limits the sizes of the arguments, and passes the
// same client with equal keys.
func (r *Recent[Key]) Add(now time.Time, client string, key Key, message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.byKey[key]
	if e == nil {
		e = r.insert(now, client, key)
	}
	if e.Count == 0 || now.Sub(e.Last) > RecentAge {
		e.Count, e.First = 0, now
	}
	e.Count, e.Last, e.Message = e.Count+1, now, message
}

func (r *Recent[Key]) insert(now time.Time, client string, key Key) *recentEntry[Key] {
	if r.byKey == nil {
		r.byKey, r.clients = make(map[Key]*recentEntry[Key]), make(map[string]*recentClient)
	}
	c := r.clients[client]
	if c == nil {
		c = &recentClient{name: client}
		r.clients[client] = c
	}
	c.entries++
	var e *recentEntry[Key]
	switch {
	case c.entries > RecentPerClientMax:
		e = r.evict(time.Time{})
	case len(r.entries) == RecentMax:
		e = r.evict(now.Add(-RecentAge))
	default:
		e = new(recentEntry[Key])
		r.entries = append(r.entries, e)
	}
	*e = recentEntry[Key]{Repeated[Key]{Key: key}, c}
	r.byKey[key] = e
	return e
}

// evict frees an entry from before expiry, or else the oldest entry of the clients that have the
// most, and returns it for reuse.
func (r *Recent[Key]) evict(expiry time.Time) *recentEntry[Key] {
	victim := r.entries[0]
	for _, e := range r.entries {
		if e.Last.Before(expiry) {
			victim = e
			break
		}
		if more := e.client.entries - victim.client.entries; more > 0 || more == 0 && e.Last.Before(victim.Last) {
			victim = e
		}
	}
	if victim.Last.After(r.dropped) {
		r.dropped = victim.Last
	}
	delete(r.byKey, victim.Key)
	victim.client.entries--
	if victim.client.entries == 0 {
		delete(r.clients, victim.client.name)
	}
	return victim
}

// List returns the failures of the last RecentAge, in no particular order. truncated means that
// some of them were replaced.
func (r *Recent[Key]) List(now time.Time) (list []Repeated[Key], truncated bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.entries {
		if now.Sub(e.Last) <= RecentAge {
			list = append(list, e.Repeated)
		}
	}
	return list, now.Sub(r.dropped) <= RecentAge
}
