package loglimit

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

var epoch = time.Unix(1_700_000_000, 0)

func TestLimiterCountsSuppressedLinesPerKey(t *testing.T) {
	l := Limiter{Lines: 2, Interval: time.Minute}
	for i, step := range []struct {
		at         time.Duration
		key        string
		suppressed int
		ok         bool
	}{
		{0, "a", 0, true},
		{0, "a", 0, true},
		{0, "a", 0, false},
		{-time.Millisecond, "a", 0, false}, // a concurrent caller read the clock earlier
		{time.Second, "b", 0, true},
		{time.Minute - 1, "a", 0, false},
		{time.Minute, "a", 3, true},
		{time.Minute, "a", 0, true},
		{time.Minute, "a", 0, false},
		{-time.Hour, "a", 1, true}, // the clock stepped back
	} {
		if suppressed, ok := l.AllowKey(epoch.Add(step.at), step.key); suppressed != step.suppressed || ok != step.ok {
			t.Errorf("step %d: AllowKey = %d, %v, want %d, %v", i, suppressed, ok, step.suppressed, step.ok)
		}
	}
}

func TestLimiterBoundsKeysAndLosesNoCount(t *testing.T) {
	var l Limiter
	const keys = 10 * MaxKeys
	allowed := 0
	for i := range 2 * keys {
		if _, ok := l.AllowKey(epoch, i%keys); ok {
			allowed++
		}
	}
	if allowed != MaxKeys || len(l.windows) != MaxKeys {
		t.Errorf("allowed %d lines and tracks %d keys, want %d", allowed, len(l.windows), MaxKeys)
	}
	if suppressed, ok := l.AllowKey(epoch.Add(Interval), "new"); !ok || suppressed != 2*keys-MaxKeys {
		t.Errorf("in the next interval: AllowKey = %d, %v, want %d, true", suppressed, ok, 2*keys-MaxKeys)
	}
}

func TestZeroLimiterAllowsOneOfConcurrentLines(t *testing.T) {
	var l Limiter
	var allowed atomic.Int64
	var callers sync.WaitGroup
	for range 100 {
		callers.Go(func() {
			if _, ok := l.Allow(epoch); ok {
				allowed.Add(1)
			}
		})
	}
	callers.Wait()
	if suppressed, _ := l.Allow(epoch.Add(Interval)); allowed.Load() != 1 || suppressed != 99 {
		t.Errorf("allowed = %d, suppressed = %d, want 1 and 99", allowed.Load(), suppressed)
	}
}

func TestTextIsTruncatedAndValid(t *testing.T) {
	full := strings.Repeat("x", MaxTextBytes)
	for in, want := range map[string]string{
		"zürich":       "zürich",
		"a\xff\xfeb":   "a?b",
		full:           full,
		full + "x":     full + "...",
		full[1:] + "ü": full[1:] + "?...",
	} {
		if got := Text(in); got != want {
			t.Errorf("Text(%q) = %q, want %q", in, got, want)
		}
	}
}
