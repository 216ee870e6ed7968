package recordio

import (
	"errors"
	"sync"
	"time"
)

const (
	// stallAfter is when a delivery counts as stalled. The failover from a killed leader is faster.
	stallAfter = time.Second
	// The limits are half of the requests that a node and one caller may have in flight.
	stalledMax, principalStalledMax = 16, 8
)

var errShed = errors.New("too many earlier records are waiting for it")

// stalls limits the deliveries that wait for stalled partitions. Otherwise they would fill the API's
// limit on requests in flight, and the records for all other partitions would be rejected.
type stalls struct {
	mu      sync.Mutex
	waiting map[*delivery]partitionID
}

// mayRetry reports whether d may go on after a retriable error.
func (d *delivery) mayRetry(err error) bool {
	return !errors.Is(err, errShed) && (d.store.now().Sub(d.began) < stallAfter || d.store.stalls.enter(d))
}

// enter reports whether d has a place among the stalled deliveries.
func (s *stalls) enter(d *delivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.hasPlace(d) {
		return false
	}
	if s.waiting == nil {
		s.waiting = make(map[*delivery]partitionID)
	}
	s.waiting[d] = d.to
	return true
}

// hasPlace reports whether d has a place or could take one. It requires s.mu.
func (s *stalls) hasPlace(d *delivery) bool {
	own := 0
	for other := range s.waiting {
		if other == d {
			return true
		}
		if other.caller.Principal == d.caller.Principal {
			own++
		}
	}
	return own < principalStalledMax && len(s.waiting) < stalledMax
}

func (s *stalls) leave(d *delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waiting, d)
}

// sheds reports whether d must fail at once: its partition is stalled, and no place is left. Only
// its own principal's deliveries show that, because another's may be waiting for a quota.
func (s *stalls) sheds(d *delivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hasPlace(d) {
		return false
	}
	for other, to := range s.waiting {
		if to == d.to && other.caller.Principal == d.caller.Principal {
			return true
		}
	}
	return false
}
