package consume

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// The command waits for a slow reader however long it takes, but not for one that never starts.
func TestAwaitReader(t *testing.T) {
	for name, test := range map[string]struct {
		unreadAtFirst int64
		want          bool
		wait          time.Duration
	}{
		"slow reader":             {unreadAtFirst: 3, want: true, wait: time.Minute},
		"reader that never reads": {unreadAtFirst: 7, want: false, wait: firstReadMax},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			o := newOutput(io.Discard, func() (int64, bool) {
				if time.Since(start) < time.Minute {
					return test.unreadAtFirst, false
				}
				return 0, false
			}, time.Now)
			o.written.bytes.Store(7)
			if got, waited := o.awaitReader(t.Context()), time.Since(start).Truncate(time.Second); got != test.want || waited != test.wait {
				t.Errorf("%s: %t after %v, want %t after %v", name, got, waited, test.want, test.wait)
			}
		})
	}
}

// A reader that takes nothing delays printing, and so a rebalance, by pacingMax only.
func TestPacingEndsForAStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pipe bytes.Buffer
		out := newOutput(&pipe, func() (int64, bool) { return int64(pipe.Len()), false }, time.Now)
		start := time.Now()
		for range pacedRecords {
			if err := out.print(t.Context(), []byte("record\n")); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start); took != pacingMax {
			t.Errorf("printing took %v, want %v", took, pacingMax)
		}
	})
}
