package store

import (
	"math/rand/v2"
	"strconv"
	"testing"
)

func TestTimersFireOnceWhenDue(t *testing.T) {
	s, rng, now := New(Settings{}, nil), rand.New(rand.NewPCG(1, 2)), Time(1)
	timers, due := make([]Timer, 20), make([]Time, 20) // due is 0 for a timer that is not set
	for i := range timers {
		timers[i].Expired = func(at Time) {
			if due[i] == 0 || at < due[i] {
				t.Fatalf("timer %d fired at %d, want %d", i, at, due[i])
			}
			due[i] = 0
		}
	}
	for range 5000 {
		if i := rng.IntN(len(timers)); rng.IntN(4) == 0 {
			due[i] = 0
			s.StopTimer(&timers[i])
		} else {
			due[i] = now + 1 + Time(rng.IntN(50))
			s.SetTimer(&timers[i], due[i])
		}
		now += Time(rng.IntN(3))
		s.Advance(now)
		for i, at := range due {
			if timers[i].IsSet() != (at != 0) || at != 0 && (at <= now || at < s.Deadline()) {
				t.Fatalf("at %d, with deadline %d: timer %d is due at %d, set: %t", now, s.Deadline(), i, at, timers[i].IsSet())
			}
		}
	}
}

func TestNamesOfDeletedGroupsArePruned(t *testing.T) {
	s := New(Settings{}, func() Timestamp { return 1 })
	for i := range 5000 {
		name := strconv.Itoa(i)
		s.Commit(1, Membership{Group: name, Generation: -1}, make([]Commit, 1))
		_ = s.Delete(name)
	}
	if len(s.names) > 1003 || s.StateBytes() != 0 {
		t.Errorf("%d names and %d bytes without a group", len(s.names), s.StateBytes())
	}
}
