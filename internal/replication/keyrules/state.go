package keyrules

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Change is the payload of a settings entry. It replaces the settings, or evicts keys, or both.
type Change struct {
	Settings Settings
	// Revision is the topic's settings revision in the metadata. It rises with every change.
	Revision uint64
	Secret   Secret
	// Floor is the key floor: the offset below which keys no longer count.
	Floor batch.Offset
	// Learning means that the records below the floor may be within the window, and that the leader has
	// yet to learn their keys. It needs cluster version 6.
	Learning bool
	// Learned is nil unless the entry is a step of such learning, or of a mirror's. It needs cluster
	// version 5.
	Learned *Learned
}

// State is what a partition knows about its idempotency keys, apart from the fingerprints. It is
// not safe for concurrent use. A nil State belongs to a partition that never had keys, and supports
// every method but Apply and Decide.
//
// A State outlives dedup.by=none, so that a leader with older metadata cannot turn keys on again.
type State struct {
	last   Change // the latest one, with the current floor
	scheme *Scheme
	// The spans of the keys at or above the floor, oldest first, are closed and then open. Clones
	// share closed, whose elements never change. open has no keys only if there is no span.
	closed []span
	open   span
	held   int64
	// removed is the time of the newest span that is gone, or -1.
	removed int64
	counts  Counts
}

// NewState returns the state to which a partition's first settings entry is applied.
func NewState() *State { return &State{removed: -1} }

// Clone returns an independent copy in constant time. The copy may go to another goroutine.
func (s *State) Clone() *State {
	if s == nil {
		return nil
	}
	c := *s
	c.closed = slices.Clip(s.closed)
	return &c
}

// String describes the state without its secret.
func (s *State) String() string {
	return fmt.Sprintf("%d keys from offset %d, settings %+v", s.Held(), s.Floor(), s.Settings())
}

func (s *State) orEmpty() *State {
	if s == nil {
		return &empty
	}
	return s
}

var empty State

// Enabled reports whether the settings in force have idempotency keys.
func (s *State) Enabled() bool { return s != nil && s.scheme != nil }

// Settings returns the settings in force.
func (s *State) Settings() Settings { return s.orEmpty().last.Settings }

// Revision returns that of the settings in force.
func (s *State) Revision() uint64 { return s.orEmpty().last.Revision }

// Scheme returns the scheme in force, or nil. The pointer changes only with the scheme.
func (s *State) Scheme() *Scheme { return s.orEmpty().scheme }

// Floor returns the key floor.
func (s *State) Floor() batch.Offset { return s.orEmpty().last.Floor }

// Held returns the number of keys at or above the floor.
func (s *State) Held() int64 { return s.orEmpty().held }

// Reconfigure returns the entry that puts want in force, where next is the offset of the next
// batch. It returns false if want is in force already, or comes from older metadata than the
// settings in force. want must pass Check. newSecret is called for a partition's first entry.
func (s *State) Reconfigure(want Settings, revision uint64, next batch.Offset, newSecret func() Secret) (Change, bool) {
	c := s.orEmpty().last
	want.Hashed = want.Hashed || c.Settings.Hashed // this leader may not know the cluster version yet
	newSource := s.endsKeys(want)

	// With topic scope the log records every revision. A leader whose log has an older one than a
	// query must confirm its leadership for it.
	newRevision := want.Partitions > 0 && want.Hashed && revision > c.Revision

	// The log records each request to learn, so that Status can tell when it has been served.
	asked := want.AsksToLearn(c.Revision)
	learns := want.LearnRevision > 0 && want.Enabled()

	// At the same revision the leader's settings win, because a release can change a default.
	want = want.canonical()
	if want == c.Settings && !newSource && !newRevision && !asked || revision < c.Revision {
		return Change{}, false
	}
	if err := want.Check(); err != nil {
		invariant.Bug("reconfigure idempotency keys: %v", err)
	}

	// Learning starts at the end of the log, which ends all keys. Keys of the same source are worth more
	// than those that learning would add.
	if newSource || asked && s.Held() == 0 {
		c.Floor = max(c.Floor, next)
		c.Learning = learns && c.Floor > 0
	}
	if c.Secret == (Secret{}) {
		c.Secret = newSecret()
	}
	c.Settings = want
	c.Revision = revision
	return c, true
}

// endsKeys reports whether want has another dedup.by or dedup.header, which ends all keys. So does a
// change of them that was undone before it reached this log, because other partitions may have seen it.
func (s *State) endsKeys(want Settings) bool {
	last := &s.orEmpty().last
	return !want.SameSource(last.Settings) || want.Enabled() && want.SourceRevision > last.Revision
}

// Apply applies a settings entry, and returns the number of keys that it removes. A shorter window
// takes effect at the next clock entry.
func (s *State) Apply(c Change) (removed int64) {
	if l := c.Learned; l != nil {
		removed = s.Apply(Change{Settings: c.Settings, Revision: c.Revision, Secret: c.Secret, Floor: l.Next, Learning: c.Learning})
		if s.last.Floor == l.Next { // accept-loss may have put a higher floor in force
			s.lowerFloor(c.Floor, l)
		}
		return removed
	}

	floor := max(s.last.Floor, c.Floor)
	sameSource := c.Settings.SameSource(s.last.Settings) && c.Secret == s.last.Secret
	removed = s.removeWhile(func(oldest span) bool { return oldest.end <= floor || !sameSource })

	if scheme := NewScheme(c.Settings, c.Secret); !scheme.Equal(s.scheme) {
		s.scheme = scheme
	}

	// removeWhile may have raised the key floor further.
	c.Floor = max(floor, s.last.Floor)
	s.last = c
	return removed
}

// Rewind returns a state for the earlier offset start, to which a replay of the log from there adds the
// newest replayed keys of s again, and counted. It has the settings and the secret of s.
func (s *State) Rewind(start batch.Offset, replayed int64, counted Counts) *State {
	if s == nil {
		return nil
	}

	earlier := &State{removed: s.removed, counts: s.counts.add(counted, -1)}
	c := s.last
	c.Floor = min(c.Floor, start)
	earlier.Apply(c)

	for i := 0; earlier.held < s.held-replayed && max(earlier.open.end, c.Floor) < start; i++ {
		if earlier.held > 0 {
			earlier.closed = append(earlier.closed, earlier.open)
		}
		sp := s.span(i)
		earlier.open = span{clock: sp.clock, end: min(sp.end, start), keys: min(sp.keys, s.held-replayed-earlier.held)}
		earlier.held += earlier.open.keys
	}
	return earlier
}
