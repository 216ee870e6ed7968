package sim

import (
	"testing"
	"time"
)

// moment depends on the internal representation of time.Time. This test fails if that changes.
func TestMomentMovesOnlyTheWallClock(t *testing.T) {
	start, later := moment(0, 0), moment(90*time.Millisecond, -time.Hour)
	if start.Year() != 2026 {
		t.Errorf("start = %v, want a day in 2026", start)
	}
	if got := later.Sub(start); got != 90*time.Millisecond {
		t.Errorf("monotonic time advanced by %v, want 90ms", got)
	}
	if got := later.UnixMilli() - start.UnixMilli(); got != 90-time.Hour.Milliseconds() {
		t.Errorf("wall time advanced by %d ms, want 90 ms minus one hour", got)
	}
}
