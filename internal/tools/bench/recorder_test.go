package bench

import (
	"math"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestRecorderCountsArrivalsAndTimesDueRecords(t *testing.T) {
	const ms = time.Millisecond
	r := newRecorder(1000*ms, never)
	r.record(100*ms, 200*ms, 1<<20)   // warm-up
	r.record(900*ms, 1100*ms, 1<<20)  // counts, but was due in the warm-up
	r.record(1200*ms, 1201*ms, 1<<20) // both
	r.record(4199*ms, 4201*ms, 1<<20) // in the last, partial second
	r.endWindow(4500 * ms)
	r.record(4400*ms, 9400*ms, 1<<20) // too late to count, but was due in the window
	s := r.summary()
	if s.Records != 3 || s.MiBPerSecond != 3/3.5 || s.LongestGapMs != 3000 || !slices.Equal(s.Timeline, []int64{2, 0, 0}) || r.records() != 5 {
		t.Errorf("stream = %+v of %d records", s, r.records())
	}
	if l := s.Latency; l.Count != 3 || l.P50Ms != 2 || math.Abs(l.MaxMs-5000) > 5 {
		t.Errorf("latency = %+v, want 1, 2 and 5000 ms", l)
	}
}

func TestPercentiles(t *testing.T) {
	h := newHistogram()
	for i := range 1000 {
		h.add(time.Duration(i+1) * time.Microsecond)
	}
	l := h.summary()
	if l.P50Ms != 0.5 || l.P90Ms != 0.9 || l.P99Ms != 0.99 || l.P999Ms != 0.999 || l.MaxMs != 1 || l.Curve[0] != (Point{0, 0.001}) || l.Curve[10] != (Point{90, 0.9}) {
		t.Errorf("summary of 1 to 1000 µs = %+v", l)
	}
}

func TestScheduleCountsExactlyTheRecordsThatAreDue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := schedule{rate: rapid.Int64Range(1, 100_000_000).Draw(t, "rate"), burst: rapid.Int64Range(1, 1000).Draw(t, "burst")}
		end := time.Duration(rapid.Int64Range(1, int64(2*durationMax)).Draw(t, "end"))
		if n := s.before(end); s.due(n-1) >= end || s.due(n) < end {
			t.Fatalf("before(%v) = %d, but that record is due at %v and its predecessor at %v", end, n, s.due(n), s.due(n-1))
		}
	})
}
