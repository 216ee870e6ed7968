package loglimit

import (
	"cmp"
	"maps"
	"sync"
	"time"
)

const (
	// Interval is the period of a Summarizer, and the default period of a Limiter.
	Interval = 10 * time.Second
	// MaxKeys is the number of keys that a Limiter tracks, and of messages that a Summarizer does.
	MaxKeys = 256
)

// Limiter rate-limits a log line. The zero value allows one line per key and Interval. It is safe
// for concurrent use once its fields are set.
type Limiter struct {
	Lines    int           // per key and interval; 0 means 1
	Interval time.Duration // 0 means the constant Interval

	mu        sync.Mutex
	windows   map[any]*window
	untracked int // suppressed lines of keys that are not in windows
}

// window is the current interval of one key.
type window struct {
	start               time.Time
	allowed, suppressed int
}

// Allow reports whether to log a line at now and, if so, how many were suppressed since the last.
func (l *Limiter) Allow(now time.Time) (suppressed int, ok bool) { return l.AllowKey(now, nil) }

// AllowKey is like Allow, with a separate limit for each key. key must be comparable. While MaxKeys
// other keys are within their intervals, the line is suppressed.
func (l *Limiter) AllowKey(now time.Time, key any) (suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.window(now, key)
	if w == nil {
		l.untracked++
		return 0, false
	}
	if l.expired(w, now) {
		w.start, w.allowed = now, 0
	}
	if w.allowed >= cmp.Or(l.Lines, 1) {
		w.suppressed++
		return 0, false
	}
	w.allowed++
	suppressed, w.suppressed, l.untracked = w.suppressed+l.untracked, 0, 0
	return suppressed, true
}

// window returns the window of a key, or nil if there is no room for another key.
func (l *Limiter) window(now time.Time, key any) *window {
	if w := l.windows[key]; w != nil {
		return w
	}
	if len(l.windows) == MaxKeys {
		maps.DeleteFunc(l.windows, func(_ any, w *window) bool {
			if !l.expired(w, now) {
				return false
			}
			l.untracked += w.suppressed
			return true
		})
	}
	if len(l.windows) == MaxKeys {
		return nil
	}
	if l.windows == nil {
		l.windows = make(map[any]*window)
	}
	w := &window{start: now}
	l.windows[key] = w
	return w
}

// expired also holds after the clock has stepped back, which must not silence a line.
func (l *Limiter) expired(w *window, now time.Time) bool {
	return now.Sub(w.start).Abs() >= cmp.Or(l.Interval, Interval)
}
