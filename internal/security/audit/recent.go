package audit

import (
	"container/list"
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
	byKey   map[Key]*list.Element
	clients map[string]*list.List // of *Repeated[Key], the oldest first, and never empty
	dropped time.Time             // the latest Last of an entry that was replaced
}

// Repeated is a failure with its repetitions.
type Repeated[Key comparable] struct {
	Key         Key
	Message     string // of the last repetition
	Count       int64
	First, Last time.Time
}

// Add records a failure of a client. The caller limits the sizes of the arguments, and passes the
// same client with equal keys.
func (r *Recent[Key]) Add(now time.Time, client string, key Key, message string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	element := r.byKey[key]
	if element == nil {
		element = r.insert(now, client, key)
	}
	r.clients[client].MoveToBack(element)
	e := element.Value.(*Repeated[Key])
	if e.Count == 0 || now.Sub(e.Last) > RecentAge {
		e.Count, e.First = 0, now
	}
	e.Count, e.Last, e.Message = e.Count+1, now, message
}

// insert looks at other clients only if the table is full. In audit mode, each produce request of a
// client with many topics can get here.
func (r *Recent[Key]) insert(now time.Time, client string, key Key) *list.Element {
	if r.byKey == nil {
		r.byKey, r.clients = make(map[Key]*list.Element), make(map[string]*list.List)
	}
	if own := r.clients[client]; own != nil && own.Len() == RecentPerClientMax {
		r.dropOldest(client)
	} else if len(r.byKey) == RecentMax {
		r.dropOldest(r.victim(now))
	}
	if r.clients[client] == nil {
		r.clients[client] = list.New()
	}
	element := r.clients[client].PushBack(&Repeated[Key]{Key: key})
	r.byKey[key] = element
	return element
}

// victim returns a client with an expired entry, or else the one with the oldest entry among those
// that have the most.
func (r *Recent[Key]) victim(now time.Time) (victim string) {
	expiry, oldest, most := now.Add(-RecentAge), now, 0
	for client, entries := range r.clients {
		last := entries.Front().Value.(*Repeated[Key]).Last
		if last.Before(expiry) {
			return client
		}
		if entries.Len() > most || entries.Len() == most && last.Before(oldest) {
			victim, oldest, most = client, last, entries.Len()
		}
	}
	return victim
}

func (r *Recent[Key]) dropOldest(client string) {
	entries := r.clients[client]
	e := entries.Remove(entries.Front()).(*Repeated[Key])
	if e.Last.After(r.dropped) {
		r.dropped = e.Last
	}
	delete(r.byKey, e.Key)
	if entries.Len() == 0 {
		delete(r.clients, client)
	}
}

// List returns the failures of the last RecentAge, in no particular order. truncated means that
// some of them were replaced.
func (r *Recent[Key]) List(now time.Time) (failures []Repeated[Key], truncated bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, element := range r.byKey {
		if e := element.Value.(*Repeated[Key]); now.Sub(e.Last) <= RecentAge {
			failures = append(failures, *e)
		}
	}
	return failures, now.Sub(r.dropped) <= RecentAge
}
