package keyrules

import (
	"fmt"
	"sort"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Log times, in milliseconds.
const (
	// minute is the shortest length of a span, and the age that the clock entry before a batch never
	// reaches.
	minute = 60_000
	// idleClockInterval limits the log time that a restart or failover of an idle partition loses.
	idleClockInterval = 10 * minute
)

const (
	// evictionDivisor sets the fraction of dedup.keys.max at which a span ends early. An eviction
	// removes whole spans, and would otherwise empty a partition that fills within a minute.
	evictionDivisor = 64
	// spansPerWindow divides the window of a topic without dedup.keys.max.
	spansPerWindow = 24 * 60
	// spansMax limits the list, at 24 bytes a span. It covers the minutes of LongestWindow and the
	// spans that end early. Beyond it the last span grows, which only makes keys last longer.
	spansMax = int(LongestWindow/time.Minute) + 4096
)

// span counts the keys of consecutive batches, which expire or are evicted together.
type span struct {
	clock int64        // log time of the clock entry before the last batch
	end   batch.Offset // after the last batch
	keys  int64
}

// spanLength returns the log time that one span covers, in milliseconds.
//
// Every replica has its spans in memory and in each snapshot, and no budget covers them. The minutes
// of 30 days would take 1 MiB for each partition. So the spans grow with the window, and take about
// 35 KiB, at the price that a key of such a window lasts up to 30 minutes longer. Evictions need
// minutes, to tell which keys have reached dedup.window.min.ms.
func (s *Settings) spanLength() int64 {
	if s.KeysMax != NoKeysMax {
		return minute
	}
	return max(s.Window.Milliseconds()/spansPerWindow, minute)
}

// minAge returns the age that every key of the span has certainly reached.
func (sp span) minAge(logTime int64) time.Duration {
	return time.Duration(min(max(logTime-sp.clock-minute, 0), LongestWindow.Milliseconds())) * time.Millisecond
}

// spans returns the number of spans.
func (s *State) spans() int {
	if s.Held() == 0 {
		return 0
	}
	return len(s.closed) + 1
}

// span returns span i; 0 is the oldest.
func (s *State) span(i int) span {
	if i == len(s.closed) {
		return s.open
	}
	return s.closed[i]
}

// AddKeys applies a batch that adds count keys and ends before the offset next. clock is the log
// time of the latest clock entry.
func (s *State) AddKeys(clock int64, count int, next batch.Offset) {
	if count == 0 || !s.Enabled() || next <= s.last.Floor {
		return
	}

	// A span ends early if an eviction would otherwise remove too many keys at once.
	clock = max(clock, s.open.clock, s.removed)
	length := s.last.Settings.spanLength()
	ends := clock/length != s.open.clock/length || s.open.keys >= s.last.Settings.KeysMax/evictionDivisor
	if s.held > 0 && ends && s.spans() < spansMax {
		s.closed = append(s.closed, s.open)
		s.open.keys = 0
	}

	s.open = span{clock: clock, end: next, keys: s.open.keys + int64(count)}
	s.held += int64(count)
}

// Expire applies a clock entry, and returns the number of keys that it removes.
func (s *State) Expire(clock int64) (removed int64) {
	return s.removeWhile(func(oldest span) bool { return oldest.minAge(clock) >= s.last.Settings.Window })
}

// removeWhile removes the oldest span and raises the key floor over it, as long as goes accepts it.
func (s *State) removeWhile(goes func(oldest span) bool) (removed int64) {
	for s.Held() > 0 && goes(s.span(0)) {
		oldest := s.span(0)
		switch len(s.closed) {
		case 0:
			s.open = span{}
		case 1:
			s.closed = nil
		default:
			s.closed = s.closed[1:]
		}

		s.last.Floor = oldest.end
		s.last.Learning = false // the keys that it would add are older still
		s.removed = max(s.removed, oldest.clock)
		s.held -= oldest.keys
		removed += oldest.keys
	}
	return removed
}

// ClockDue reports whether a clock entry of logTime must precede the next decision, because the
// latest one, of clock, is too old for new keys or leaves expired ones.
func (s *State) ClockDue(clock, logTime int64) bool {
	return s.Enabled() && (clock < 0 || logTime-clock >= minute || s.expires(logTime))
}

// IdleClockDue is ClockDue for a partition that has no batch to decide.
func (s *State) IdleClockDue(clock, logTime int64) bool {
	return s.Held() > 0 && (logTime-clock >= idleClockInterval || logTime-clock >= minute && s.expires(logTime))
}

func (s *State) expires(logTime int64) bool {
	return s.held > 0 && s.span(0).minAge(logTime) >= s.last.Settings.Window
}

// Admit checks whether added more keys fit dedup.keys.max. If they do only without the oldest keys,
// it returns the entry that evicts those, and must is true. The error wraps ErrFull or
// ErrTooManyKeys; nothing is evicted then.
//
// With added = 0 it never fails, and evicts as much of the excess as is old enough. Only a lowered
// dedup.keys.max leaves an excess.
func (s *State) Admit(logTime int64, added int) (evict Change, must bool, err error) {
	if !s.Enabled() {
		return Change{}, false, nil
	}

	settings := &s.last.Settings
	excess := s.held + int64(added) - settings.KeysMax
	switch {
	case excess <= 0:
		return Change{}, false, nil
	case int64(added) > settings.KeysMax:
		return Change{}, false, fmt.Errorf("%w: %d are new, and dedup.keys.max=%d: send smaller batches",
			ErrTooManyKeys, added, settings.KeysMax)
	}

	// Whole spans go, oldest first. Learning would bring them back.
	evict = s.last
	evict.Learning = false
	for i := 0; excess > 0; i++ { // the spans hold at least the excess
		oldest := s.span(i)
		if oldest.minAge(logTime) >= settings.WindowMin {
			evict.Floor = oldest.end
			excess -= oldest.keys
			must = true
			continue
		}

		// The remaining keys are too young to go.
		if added == 0 {
			break
		}
		wait := settings.WindowMin + time.Duration(oldest.clock+minute-logTime)*time.Millisecond
		return Change{}, false, fmt.Errorf("%w (%d): keys younger than dedup.window.min.ms=%d are not evicted; "+
			"there is room in %v at the earliest",
			ErrFull, settings.KeysMax, settings.WindowMin.Milliseconds(), wait)
	}
	return evict, must, nil
}

// AdmitMirrored is Admit for a mirror, which evicts keys of any age. Their age starts when they are
// mirrored, so waiting for it would only delay the newer keys, which are those that the source
// still holds.
func (s *State) AdmitMirrored(added int) (evict Change, must bool) {
	excess := min(s.held+int64(added)-s.last.Settings.KeysMax, s.held)

	evict = s.last
	for i := 0; excess > 0; i++ {
		evict.Floor = s.span(i).end
		excess -= s.span(i).keys
		must = true
	}
	return evict, must
}

// Remaining returns the log time until the key of the record at offset expires.
func (s *State) Remaining(offset batch.Offset, logTime int64) time.Duration {
	i := sort.Search(s.spans(), func(i int) bool { return s.span(i).end > offset })
	if i == s.spans() {
		return 0
	}
	return max(s.last.Settings.Window-s.span(i).minAge(logTime), 0)
}

// EffectiveWindow returns the age below which every key counts: the window, or less after an
// eviction or a change of the settings, and during learning. It is 0 without idempotency keys.
//
// want are the topic's settings. The log may get them only with the next batch, but they apply to
// that batch, so the keys that they end are as good as gone.
func (s *State) EffectiveWindow(want Settings, logTime int64) time.Duration {
	switch {
	case !want.Enabled():
		return 0
	case s.Held() > 0 && s.endsKeys(want):
		return min(want.Window, s.open.minAge(logTime))
	case s.Learning() && s.held == 0:
		return 0
	case s.Learning():
		return min(want.Window, span{clock: max(s.span(0).clock, s.removed)}.minAge(logTime))
	case s == nil || s.removed < 0:
		return want.Window
	}
	return min(want.Window, span{clock: s.removed}.minAge(logTime))
}
