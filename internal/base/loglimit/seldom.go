// Package loglimit keeps what clients repeat from flooding the log, which may be on the same disk as everything else. Whoever
// would log asks a Line first, and says with the next line how many were kept back.
//
// Invariants:
//
//  1. A Line is due at most Most times in an Interval.
//  2. Each time that it was not due is counted once, the next time that it is.
package loglimit

import (
	"sync"
	"time"
)

// Interval is how long what is logged again and again is counted together.
const Interval = 10 * time.Second

// Line is one kind of line in the log. It is safe for concurrent use once Most is set.
type Line struct {
	Most int // lines in each interval

	mu           sync.Mutex
	began        time.Time // the interval
	said, unsaid int
}

// Due tells whether to log it now, and how often it was not logged since the last time.
func (s *Line) Due(now time.Time) (unsaid int, log bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.began) >= Interval {
		s.began, s.said = now, 0
	}
	if s.said == s.Most {
		s.unsaid++
		return 0, false
	}
	s.said++
	unsaid, s.unsaid = s.unsaid, 0
	return unsaid, true
}
