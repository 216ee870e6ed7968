package keyrules

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestReconfigure(t *testing.T) {
	for _, c := range []struct {
		name         string
		change       func(*Settings)
		index        uint64
		entry, drops bool
	}{
		{"same settings", func(*Settings) {}, 11, false, false},
		{"older metadata", func(s *Settings) { s.By = ByKey }, 9, false, false},
		{"another default at the same revision", func(s *Settings) { s.KeysMax = 5 }, 10, true, false},
		{"shorter window", func(s *Settings) { s.Window = time.Minute }, 11, true, false},
		{"another source", func(s *Settings) { s.By = ByKey }, 11, true, true},
		{"another header", func(s *Settings) { s.Header = "ID" }, 11, true, true},
		{"off", func(s *Settings) { s.By = ByNone }, 11, true, true},
	} {
		s, want := stateWith(testSettings()), testSettings()
		s.AddKeys(0, 3, 5)
		scheme := s.Scheme()
		c.change(&want)
		change, entry := s.Reconfigure(want, c.index, 8, nil)
		if entry != c.entry || change.evicts(s) {
			t.Errorf("%s: entry = %t, evicts = %t", c.name, entry, change.evicts(s))
		}
		if !entry {
			continue
		}
		if removed := s.Apply(change); c.drops && (removed != 3 || s.Floor() != 8 || s.Held() != 0 || s.Scheme() == scheme) ||
			!c.drops && (removed != 0 || s.Floor() != 0 || s.Held() != 3 || s.Scheme() != scheme) {
			t.Errorf("%s: %d keys removed, state %v", c.name, removed, s)
		}
		if _, again := s.Reconfigure(want, c.index+1, 8, nil); again {
			t.Errorf("%s: the entry is written twice", c.name)
		}
	}
}

// The effective window is the same before and after the log has got a change of the settings.
func TestEffectiveWindowFollowsTheTopicsSettings(t *testing.T) {
	const stored, now = 10 * minute, 31 * minute // a key's age is certainly 20 minutes
	for _, c := range []struct {
		name    string
		change  func(*Settings)
		expired bool
		want    time.Duration
	}{
		{"same settings", func(*Settings) {}, false, time.Hour},
		{"longer window", func(s *Settings) { s.Window = 2 * time.Hour }, false, 2 * time.Hour},
		{"longer window after an expiry", func(s *Settings) { s.Window = 2 * time.Hour }, true, 20 * time.Minute},
		{"shorter window", func(s *Settings) { s.Window = time.Minute }, false, time.Minute},
		{"another header", func(s *Settings) { s.Header = "other" }, false, 20 * time.Minute},
		{"off and on", func(s *Settings) { s.SourceRevision = 11 }, false, 20 * time.Minute},
		{"off", func(s *Settings) { s.By = ByNone }, false, 0},
	} {
		want := testSettings()
		if c.expired {
			want.Window = 15 * time.Minute
		}
		s := stateWith(want)
		s.AddKeys(stored, 3, 5)
		s.Expire(now)

		c.change(&want)
		before := s.EffectiveWindow(want, now)
		if change, differs := s.Reconfigure(want, 12, 5, nil); differs {
			s.Apply(change)
		}
		if after := s.EffectiveWindow(want, now); before != c.want || after != c.want {
			t.Errorf("%s: effective window %v before the entry and %v after it, want %v", c.name, before, after, c.want)
		}
	}
}

func TestUnusedHeaderKeepsKeys(t *testing.T) {
	settings := testSettings()
	settings.By = ByKey
	s := stateWith(settings)
	settings.Header = "other"
	if c, entry := s.Reconfigure(settings, 11, 8, nil); entry {
		t.Errorf("dedup.header with dedup.by=key writes the entry %+v", c)
	}
}

func TestKeysOffAndOnAgain(t *testing.T) {
	var never *State
	if _, entry := never.Reconfigure(Settings{Header: "id", KeysMax: 1}, 5, 0, nil); entry || never.ClockDue(-1, 0) || never.Expire(0) != 0 ||
		never.IdleClockDue(0, 1<<40) || never.EffectiveWindow(Settings{}, 0) != 0 || never.Checksum() != 0 || never.Clone() != nil {
		t.Error("a partition that never had keys has work to do")
	}
	s := stateWith(testSettings())
	s.AddKeys(0, 3, 5)
	off, _ := s.Reconfigure(Settings{}, 20, 5, nil)
	s.Apply(off)
	s, err := ParseState(s.AppendTo(nil))
	must(t, err)
	if _, entry := s.Reconfigure(testSettings(), 19, 9, nil); entry || s.Enabled() || s.ClockDue(0, 1<<40) {
		t.Fatalf("state %v: older metadata turns keys on, or a clock entry is due", s)
	}
	on, entry := s.Reconfigure(testSettings(), 21, 9, nil)
	if s.Apply(on); !entry || s.Floor() != 9 || s.Held() != 0 || on.Secret != testSecret() {
		t.Errorf("on again: entry = %t, state %v; want no keys from offset 9, and the same secret", entry, s)
	}
}

// clockedLeader drives a State as a partition's leader does, and remembers the exact log time of
// each batch.
type clockedLeader struct {
	*State
	now, clock int64
	batches    []struct{ time, keys int64 } // the offset is the position
}

// add returns the offsets from which to which it has evicted keys.
func (l *clockedLeader) add(keys int) (from, to batch.Offset, err error) {
	if l.ClockDue(l.clock, l.now) {
		l.tick()
	}
	from = l.Floor()
	evict, must, err := l.Admit(l.now, keys)
	if must && evict.evicts(l.State) {
		l.Apply(evict)
	}
	if err == nil {
		l.batches = append(l.batches, struct{ time, keys int64 }{l.now, int64(keys)})
		l.AddKeys(l.clock, keys, batch.Offset(len(l.batches)))
	}
	return from, l.Floor(), err
}

func (l *clockedLeader) tick() {
	l.clock = l.now
	l.Expire(l.clock)
}

// check compares the state, right after a decision, with the exact times.
func (l *clockedLeader) check(t *testing.T, expiredFrom, evictedFrom, evictedTo batch.Offset) {
	t.Helper()
	settings, held := l.Settings(), int64(0)
	for i := expiredFrom; int(i) < len(l.batches); i++ {
		b := l.batches[i]
		switch age := time.Duration(l.now-b.time) * time.Millisecond; {
		case b.keys == 0:
		case i < evictedFrom && age < settings.Window, i < evictedTo && age < settings.WindowMin, i < evictedTo && age < l.EffectiveWindow(l.Settings(), l.now):
			t.Fatalf("offset %d went at the age of %v; evicted %d to %d, state %v", i, age, evictedFrom, evictedTo, l.State)
		case i >= evictedTo && age >= settings.Window+2*time.Minute:
			t.Fatalf("offset %d counts at the age of %v, state %v", i, age, l.State)
		case i >= evictedTo:
			held += b.keys
		}
	}
	if held != l.Held() || held > settings.KeysMax {
		t.Fatalf("state %v, want %d keys", l.State, held)
	}
}

// Keys last at least the window and less than two minutes more, and young ones are not evicted,
// however the batches and other clock entries fall. Snapshots stay as they were taken.
func TestExpiryAndEvictionAgainstExactTimes(t *testing.T) {
	var expired, evicted, full int
	for seed := range uint64(200) {
		rng, settings := rand.New(rand.NewPCG(seed, 0)), testSettings()
		settings.Window, settings.WindowMin = time.Minute+time.Duration(rng.IntN(600_000))*time.Millisecond, time.Duration(rng.IntN(4))*time.Minute
		settings.KeysMax = 10 << rng.IntN(10)
		l := &clockedLeader{State: stateWith(settings), now: rng.Int64N(1 << 40), clock: -1}
		snapshot, encoded := l.Clone(), l.AppendTo(nil)
		for range 300 {
			l.now += rng.Int64N(1 << (12 + rng.IntN(1+int(seed%9))))
			floor := l.Floor()
			if l.IdleClockDue(l.clock, l.now) || rng.IntN(8) < int(seed%8) {
				l.tick()
			}
			from, to, err := l.add(rng.IntN(10))
			if l.check(t, floor, from, to); err != nil {
				if full++; !errors.Is(err, ErrFull) || settings.WindowMin == 0 || from != to {
					t.Fatalf("seed %d: error %v, evicted %d to %d", seed, err, from, to)
				}
			}
			if expired, evicted = expired+int(from-floor), evicted+int(to-from); rng.IntN(20) > 0 {
				continue
			}
			parsed, err := ParseState(encoded)
			if must(t, err); !bytes.Equal(snapshot.AppendTo(nil), encoded) || parsed.Checksum() != snapshot.Checksum() || parsed.Held() != snapshot.Held() {
				t.Fatalf("seed %d: the snapshot has changed, or is parsed as %v", seed, parsed)
			}
			snapshot, encoded = l.Clone(), l.AppendTo(nil)
			l.Clone().AddKeys(l.now+minute, 1, 1<<40) // a withdrawn proposal
		}
	}
	if expired == 0 || evicted == 0 || full == 0 {
		t.Errorf("%d expired, %d evicted, %d rejected; want some of each", expired, evicted, full)
	}
}

func TestEvictionWithinOneMinuteTakesFewKeys(t *testing.T) {
	settings := testSettings()
	settings.WindowMin, settings.KeysMax = 0, 6400
	l := &clockedLeader{State: stateWith(settings), clock: -1}
	for i := range 2000 {
		_, _, err := l.add(10)
		if must(t, err); i >= 640 && (l.Held() < 6300 || l.EffectiveWindow(l.Settings(), l.now) != 0) {
			t.Fatalf("batch %d: state %v, effective window %v", i, l.State, l.EffectiveWindow(l.Settings(), l.now))
		}
	}
	if _, _, err := l.add(6401); !errors.Is(err, ErrTooManyKeys) {
		t.Errorf("a batch that can never fit: error = %v, want ErrTooManyKeys", err)
	}
}

func TestLoweredLimitEvictsOnlyOldKeys(t *testing.T) {
	s, settings := stateWith(testSettings()), testSettings()
	s.AddKeys(0, 100, 100)
	s.AddKeys(10*minute, 100, 200)
	settings.KeysMax = 50
	lower, _ := s.Reconfigure(settings, 11, 200, nil)
	s.Apply(lower)
	if _, must, err := s.Admit(16*minute, 1); must || !errors.Is(err, ErrFull) {
		t.Errorf("one more key: evicts = %t, error = %v, want ErrFull", must, err)
	}
	if evict, must, err := s.Admit(16*minute, 0); !must || err != nil || evict.Floor != 100 || evict.Revision != 11 {
		t.Errorf("no more keys: entry %+v, %t, %v, want the floor at 100", evict, must, err)
	}
}

func TestSpansOfTheLongestWindowAreLimited(t *testing.T) {
	settings := testSettings()
	settings.Window, settings.KeysMax = LongestWindow, 1<<40
	l := &clockedLeader{State: stateWith(settings), clock: -1}
	for ; l.now < (LongestWindow + 96*time.Hour).Milliseconds(); l.now += minute {
		_, _, err := l.add(1)
		must(t, err)
	}
	if want := int(LongestWindow/time.Minute) + 1; l.spans() != want {
		t.Errorf("%d spans, want %d", l.spans(), want)
	}
	for i := range int64(spansMax) { // no clock entries, so nothing expires
		l.AddKeys(l.now+i*minute, 1, batch.Offset(1<<30+i))
	}
	encoded := l.AppendTo(nil)
	if parsed, err := ParseState(encoded); err != nil || parsed.spans() != spansMax || parsed.Held() != l.Held() || len(encoded) != l.Size() {
		t.Errorf("at the limit: parsed %v, %v from %d bytes, want %v", parsed, err, len(encoded), l.State)
	}
}

// evicts reports whether applying c to s removes keys to stay within dedup.keys.max.
func (c Change) evicts(s *State) bool {
	return c.Floor > s.Floor() && c.Settings.Enabled() && c.Settings.SameSource(s.Settings())
}

// A partition gets a million keys a minute for two windows, which is far more than any dedup.keys.max.
func TestStateWithoutKeysMaxStaysSmallAndForgetsNoKeyEarly(t *testing.T) {
	const perMinute = 1_000_000
	window := LongestWindow.Milliseconds()
	s := stateWith(Settings{By: ByHeader, Header: "id", Window: LongestWindow, KeysMax: NoKeysMax})

	for now := int64(0); now < 2*window; now += minute {
		s.Expire(now)
		if _, evicts, err := s.Admit(now, perMinute); evicts || err != nil || s.Full() {
			t.Fatalf("minute %d: evicts = %t, error = %v, full = %t", now/minute, evicts, err, s.Full())
		}
		s.AddKeys(now, perMinute, batch.Offset((now/minute+1)*perMinute))

		oldest := int64(s.Floor()) / perMinute * minute
		if age := now - oldest; age < min(now, window) || age > window+31*minute || s.Size() > 36<<10 {
			t.Fatalf("minute %d: the oldest key is %d minutes old, and the state has %d bytes", now/minute, age/minute, s.Size())
		}
	}

	restored, err := ParseState(s.AppendTo(nil))
	if must(t, err); restored.Checksum() != s.Checksum() || restored.Held() < window/minute*perMinute {
		t.Errorf("restored state = %v, want %v", restored, s)
	}
}
