package command

import "testing"

func TestLargeArraysOutsideTheHeapTakeOnlyTheBallastsGarbage(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		configured    int
		live, offHeap int64
		want          int
	}{
		{100, 0, 0, 100},
		{100, 80 * mib, 128 * mib, 100},
		{100, 80 * mib, 148 * mib, 75},
		{100, 80 * mib, 1000 * mib, 35},
		{200, 80 * mib, 1000 * mib, 70},
		{100, 1040 * mib, 1000 * mib, 95},
		{1, 0, 1000 * mib, 1},
	} {
		if got := gcPercent(c.configured, c.live, c.offHeap); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
