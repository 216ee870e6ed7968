package transport

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
)

const (
	// repeatTicks is the interval after which a log line may repeat: one minute.
	repeatTicks = 600
	// linesMax limits the distinct lines per interval; further ones are suppressed.
	linesMax = 256
)

// logLimiter logs each distinct combination of message and attributes at most once a minute.
type logLimiter struct {
	log   *slog.Logger
	ticks *atomic.Int64

	mu    sync.Mutex
	since int64
	said  map[string]bool
}

func newLogLimiter(log *slog.Logger, ticks *atomic.Int64) *logLimiter {
	return &logLimiter{log: log, ticks: ticks, said: make(map[string]bool)}
}

func (s *logLimiter) warn(text string, attributes ...any) { s.say(slog.LevelWarn, text, attributes) }
func (s *logLimiter) fail(text string, attributes ...any) { s.say(slog.LevelError, text, attributes) }
func (s *logLimiter) info(text string, attributes ...any) { s.say(slog.LevelInfo, text, attributes) }

func (s *logLimiter) say(level slog.Level, text string, attributes []any) {
	r := slog.Record{Message: text}
	r.Add(attributes...)
	key := text
	r.Attrs(func(a slog.Attr) bool {
		key += "\x00" + a.String()
		return true
	})
	if s.first(key) {
		s.log.Log(context.Background(), level, text, attributes...)
	}
}

// first reports whether a line has not been logged in the current interval.
func (s *logLimiter) first(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := s.ticks.Load(); now-s.since >= repeatTicks {
		s.since = now
		clear(s.said)
	}
	if s.said[key] || len(s.said) >= linesMax {
		return false
	}
	s.said[key] = true
	return true
}
