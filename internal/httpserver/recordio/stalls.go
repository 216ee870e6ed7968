package recordio

import (
	"errors"
	"sync"
	"time"
)

const (
	// stallAfter is when a delivery counts as stalled. The failover from a killed leader is faster.
	stallAfter = time.Second
	// stalledMax is half of the requests that one caller may have in flight.
	stalledMax = 8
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
	if _, entered := s.waiting[d]; !entered && len(s.waiting) == stalledMax {
		return false
	}
	if s.waiting == nil {
		s.waiting = make(map[*delivery]partitionID)
	}
	s.waiting[d] = d.to
	return true
}

func (s *stalls) leave(d *delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.waiting, d)
}

// sheds reports whether d must fail at once: its partition is stalled, and no place is left.
func (s *stalls) sheds(d *delivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, entered := s.waiting[d]; entered || len(s.waiting) < stalledMax {
		return false
	}
	for _, to := range s.waiting {
		if to == d.to {
			return true
		}
	}
	return false
}
