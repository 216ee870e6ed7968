package bubbleclock

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// This test also fails if the layout of time.Time changes.
func TestSkewMovesOnlyWallTime(t *testing.T) {
	const day = 24 * time.Hour
	synctest.Test(t, func(t *testing.T) {
		before := Now(0)
		if before.UnixNano() != time.Now().UnixNano() || !strings.Contains(before.String(), " m=") {
			t.Fatalf("clock = %v, want %v with a monotonic reading", before, time.Now())
		}
		for i, skew := range []time.Duration{8 * day, -200 * day, 0} {
			time.Sleep(time.Second)
			now, elapsed := Now(skew), time.Duration(i+1)*time.Second
			if wall := now.Round(0).Sub(before); now.Sub(before) != elapsed || wall != elapsed+skew {
				t.Errorf("skew %v: monotonic time moved by %v and wall time by %v in %v", skew, now.Sub(before), wall, elapsed)
			}
		}
	})
}
