package producerconfig

import (
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		first, limit time.Duration
		failures     int
		random       float64
		want         time.Duration
	}{
		{100 * ms, 1000 * ms, 0, 0.5, 100 * ms},
		{100 * ms, 1000 * ms, 1, 0.5, 100 * ms},
		{100 * ms, 1000 * ms, 4, 0.5, 800 * ms},
		{100 * ms, 1000 * ms, 5, 0.5, 1000 * ms},
		{100 * ms, 1000 * ms, 1 << 30, 0.5, 1000 * ms},
		{100 * ms, 1000 * ms, 1, 0, 80 * ms},
		{100 * ms, 1000 * ms, 1, 1, 120 * ms},
		{5000 * ms, 1000 * ms, 3, 0.5, 1000 * ms},
		{0, 1000 * ms, 3, 0.5, 0},
		{100 * ms, 0, 3, 0.5, 0},
	} {
		if got := Backoff(c.first, c.limit, func() float64 { return c.random })(c.failures); got != c.want {
			t.Errorf("%+v: wait = %v", c, got)
		}
	}
}
