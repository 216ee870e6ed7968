package classic

import "cmp"

// Timestamp is a wall clock time in milliseconds since 1970, as stored in records.
type Timestamp int64

// stepMin is the smallest forward step of the wall clock that CorrectTimestamps acts on.
const stepMin Millis = 60_000

// instant is the time of a commit or a state change, on both clocks.
type instant struct {
	wall Timestamp
	at   Time // 0 if read from the log
}

// unknownInstant is older than any cutoff.
var unknownInstant = instant{wall: -1}

// clock relates the wall clock to the monotonic clock.
type clock struct {
	wall  func() Timestamp
	began instant // the end of the replay
	// slowest is the reading at which the wall clock was furthest behind since the last correction.
	slowest instant
}

func (c *clock) begin(now Time) {
	c.began = instant{c.wall(), now}
	c.slowest = c.began
}

// read returns the current time on both clocks.
func (c *clock) read(now Time) instant {
	s := instant{c.wall(), now}
	if s.stepSince(c.slowest) < 0 {
		c.slowest = s
	}
	return s
}

// stepSince returns how far the wall clock has stepped forward between two readings.
func (s instant) stepSince(earlier instant) Millis {
	return Millis(s.wall-earlier.wall) - Millis(s.at-earlier.at)
}

// corrected returns s on the wall clock of the reading now. ok is false if s needs no correction.
func (s instant) corrected(now instant) (_ instant, ok bool) {
	step := now.stepSince(s)
	return instant{s.wall + Timestamp(step), s.at}, s.at != 0 && step >= stepMin
}

// age returns the time since s. Wall clock steps after the replay do not change it.
func (c *clock) age(now Time, s instant) Millis {
	if s.at != 0 {
		return Millis(now - s.at)
	}
	return max(Millis(c.began.wall-s.wall), 0) + Millis(now-c.began.at)
}

// capped returns the timestamp of s, but no later than the time at which these Groups made or read
// s, on the wall clock of the reading now. Otherwise a clock that was years ahead for a moment
// would keep an offset for years.
func (c *clock) capped(s, now instant) Timestamp {
	return min(s.wall, now.wall-Timestamp(now.at-cmp.Or(s.at, c.began.at)))
}

// CorrectTimestamps rewrites the records that these Groups stamped before the wall clock stepped
// forward; the next coordinator would otherwise expire them early. Timestamps are never lowered,
// because the clock may be wrong after a step as well as before it. The call is cheap if there was
// no step, and should be made every few seconds.
func (g *Groups) CorrectTimestamps(now Time) {
	reading := g.clock.read(now)
	if reading.stepSince(g.clock.slowest) < stepMin {
		return
	}
	g.clock.slowest = reading
	for _, gr := range g.sorted() {
		if since, ok := gr.since.corrected(reading); ok && gr.state == Empty {
			gr.since = since
			g.write(gr)
		}
		for _, p := range gr.partitions() {
			o := gr.offsets[p.Topic][p.Index]
			if committed, ok := o.committed.corrected(reading); ok {
				o.committed = committed
				g.putOffset(gr, p, o)
				g.records = append(g.records, offsetRecord(gr.name, p, o))
			}
		}
	}
}
