package sasl

import (
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestFloodOfPasswordsDelaysOnlyItsSource(t *testing.T) {
	const flood, cost = 100, time.Second
	for _, x := range []struct {
		address string
		renewal bool
		turns   time.Duration
	}{
		{address: "2001:db8::2", renewal: false, turns: flood + 1},
		{address: "2001:db8::1", renewal: true, turns: 2},
		{address: "2001:db8:1::1", renewal: false, turns: 2},
		{address: "192.0.2.1", renewal: false, turns: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, start := newHashing(1), time.Now()
			check := func(address string, renewal bool) {
				if err := h.run(t.Context(), sourceOf(netip.MustParseAddr(address), renewal), func() { <-time.After(cost) }); err != nil {
					t.Error(err)
				}
			}
			var logins sync.WaitGroup
			for range flood {
				logins.Go(func() { check("2001:db8::1", false) })
			}
			synctest.Wait()
			if check(x.address, x.renewal); time.Since(start) != x.turns*cost {
				t.Errorf("%+v: login ended after %v", x, time.Since(start))
			}
			if logins.Wait(); len(h.lines) > 0 {
				t.Errorf("%d sources are left", len(h.lines))
			}
		})
	}
}
