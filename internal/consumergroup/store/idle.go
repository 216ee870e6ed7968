package store

import "fmt"

// ErrNotIdle means that DeleteIdle has kept a group. It has the code of ErrNonEmptyGroup.
var ErrNotIdle = fmt.Errorf("%w: it has not been idle for that long", ErrNonEmptyGroup)

// Idle returns how long a consumer group has had no member, commit or open transaction. ok is false
// for a share group, whose coordinator does not know when a worker last read, and for a missing one.
func (s *Store) Idle(now Time, group string) (_ Millis, ok bool) {
	gr := s.groups[group]
	if gr == nil || gr.isShare() {
		return 0, false
	}

	status := gr.members.Status()
	if status.State != Empty || status.Awaited || len(gr.pending) > 0 {
		return 0, true
	}

	last := later(status.Since, gr.lastCommit)
	if last.wall <= 0 { // the log has no time for the group, so only this load is certain
		last = s.clock.began
	}
	return s.clock.age(now, last), true
}

// DeleteIdle is Delete for a consumer group that has been idle for at least a time.
func (s *Store) DeleteIdle(now Time, group string, least Millis) error {
	if err := s.CheckNotShare(group); err != nil {
		return err
	}
	if idle, exists := s.Idle(now, group); exists && idle < max(least, 1) {
		return ErrNotIdle
	}
	return s.Delete(group)
}

// later returns the later of two Instants. What this Store has stamped follows all that it has read
// from the log, whatever the wall clocks said.
func later(a, b Instant) Instant {
	if a.at > b.at || a.at == b.at && a.wall > b.wall {
		return a
	}
	return b
}
