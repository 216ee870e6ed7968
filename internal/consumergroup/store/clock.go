package store

import "cmp"

// Timestamp is a wall clock time in milliseconds since 1970, as stored in records.
type Timestamp int64

// stepMin is the smallest forward step of the wall clock that CorrectTimestamps acts on.
const stepMin Millis = 60_000

// Instant is the time of a commit or a state change, on both clocks.
type Instant struct {
	wall Timestamp
	at   Time // 0 if read from the log
}

// UnknownInstant returns an Instant that is older than any cutoff.
func UnknownInstant() Instant { return Stamped(-1) }

// Stamped returns the Instant for a timestamp from the log.
func Stamped(t Timestamp) Instant { return Instant{wall: t} }

// Timestamp returns the time to store for s.
func (s Instant) Timestamp() Timestamp { return s.wall }

// Instant returns the current time on both clocks.
func (s *Store) Instant(now Time) Instant { return s.clock.read(now) }

// clock relates the wall clock to the monotonic clock. A record can store only a wall clock time,
// but a step of that clock must not expire offsets that are in use.
//
// Suppose that offsets are kept for 7 days, and that a single node boots with a clock that is 10
// days behind. A group commits, and then the clock is corrected, so the commit looks 10 days old.
// This Store keeps it, because it measures the age on the monotonic clock. After a restart only the
// record would be left, so CorrectTimestamps writes it again with a timestamp 10 days later.
type clock struct {
	wall  func() Timestamp
	began Instant // the end of the replay
	// slowest is the reading at which the wall clock was furthest behind since the last correction.
	slowest Instant
}

func (c *clock) begin(now Time) {
	c.began = Instant{c.wall(), now}
	c.slowest = c.began
}

// read returns the current time on both clocks.
func (c *clock) read(now Time) Instant {
	s := Instant{c.wall(), now}
	if s.stepSince(c.slowest) < 0 {
		c.slowest = s
	}
	return s
}

// stepSince returns how far the wall clock has stepped forward between two readings.
func (s Instant) stepSince(earlier Instant) Millis {
	return Millis(s.wall-earlier.wall) - Millis(s.at-earlier.at)
}

// corrected returns s on the wall clock of the reading now. ok is false if s needs no correction.
func (s Instant) corrected(now Instant) (_ Instant, ok bool) {
	step := now.stepSince(s)
	return Instant{s.wall + Timestamp(step), s.at}, s.at != 0 && step >= stepMin
}

// age returns the time since s. Wall clock steps after the replay do not change it.
func (c *clock) age(now Time, s Instant) Millis {
	if s.at != 0 {
		return Millis(now - s.at)
	}
	return max(Millis(c.began.wall-s.wall), 0) + Millis(now-c.began.at)
}

// capped returns the timestamp of s, but no later than the time at which this Store made or read
// s, on the wall clock of the reading now. Otherwise a clock that was years ahead for a moment
// would keep an offset for years.
func (c *clock) capped(s, now Instant) Timestamp {
	return min(s.wall, now.wall-Timestamp(now.at-cmp.Or(s.at, c.began.at)))
}

// CorrectTimestamps rewrites the records that this Store stamped before the wall clock stepped
// forward; the next coordinator would otherwise expire them early. Timestamps are never lowered,
// because the clock may be wrong after a step as well as before it. The call is cheap if there was
// no step, and should be made every few seconds.
func (s *Store) CorrectTimestamps(now Time) {
	reading := s.clock.read(now)
	if reading.stepSince(s.clock.slowest) < stepMin {
		return
	}
	s.clock.slowest = reading
	for _, gr := range s.sorted() {
		status := gr.members.Status()
		if since, ok := status.Since.corrected(reading); ok && status.State == Empty {
			gr.members.Restamp(since)
		}
		for _, p := range gr.partitions() {
			o := gr.offsets[p.Topic][p.Index]
			if committed, ok := o.committed.corrected(reading); ok {
				o.committed = committed
				s.putOffset(gr, p, o)
				s.records = append(s.records, offsetRecord(gr.name, p, o))
			}
		}
	}
}
