package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Schedule orders faults in rounds. Each round has every kind once, in random order.
type Schedule[K comparable] struct {
	rng      *rand.Rand
	kinds    []K
	round    []K // what is left of it
	injected map[K]int
}

// NewSchedule returns a schedule of the kinds.
func NewSchedule[K comparable](rng *rand.Rand, kinds ...K) *Schedule[K] {
	return &Schedule[K]{rng: rng, kinds: kinds, injected: make(map[K]int)}
}

// Next returns the next kind.
func (s *Schedule[K]) Next() K {
	if len(s.round) == 0 {
		for _, i := range s.rng.Perm(len(s.kinds)) {
			s.round = append(s.round, s.kinds[i])
		}
	}
	next := s.round[0]
	s.round = s.round[1:]
	return next
}

// Repeat makes k the next kind.
func (s *Schedule[K]) Repeat(k K) { s.round = slices.Insert(s.round, 0, k) }

// Count notes that a fault has taken effect.
func (s *Schedule[K]) Count(k K) { s.injected[k]++ }

// Missing returns the kinds that have never taken effect.
func (s *Schedule[K]) Missing() []K {
	return slices.DeleteFunc(slices.Clone(s.kinds), func(k K) bool { return s.injected[k] > 0 })
}

// String lists how often each kind has taken effect.
func (s *Schedule[K]) String() string {
	var counts []string
	for _, k := range s.kinds {
		counts = append(counts, fmt.Sprintf("%v %d", k, s.injected[k]))
	}
	return strings.Join(counts, ", ")
}

// UpTo returns a random time below limit.
func UpTo(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(limit)))
}

// Pick returns a random element.
func Pick[T any](rng *rand.Rand, from ...T) T { return from[rng.IntN(len(from))] }
