//go:build !race

// This test counts allocations, and the race detector makes the decoder allocate each array twice.

package wire

import (
	"strings"
	"testing"
)

// With the current kmsg version, decoding allocates at most what Measure has returned.
func TestDecodingStaysWithinMeasuredSize(t *testing.T) {
	eachVersion(func(p Prefix) {
		if p.Version%3 != 0 && p.Version != p.Key.api().flexible {
			return // reading the allocation counter is slow
		}
		for _, f := range []filler{{500, 0, "", true}, {20, 20, strings.Repeat("n", 33), false}} {
			body := f.request(p.Key, p.Version).AppendTo(nil)
			size, err := p.Measure(body)
			const fixed = 2 << 10
			// The counter includes the runtime's own allocations, such as those for a new thread.
			n := allocated(func() { decode(t, p, body) })
			for range 2 {
				if int64(n) > size.Bytes+fixed {
					n = allocated(func() { decode(t, p, body) })
				}
			}
			if err != nil || int64(n) > size.Bytes+fixed {
				t.Errorf("%s v%d: allocated %d bytes, Measure = %+v, %v", p.Key, p.Version, n, size, err)
			}
		}
	})
}
