package servertest

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
)

// lines is a log handler that keeps what is worth a line.
type LogRecorder struct {
	mu   sync.Mutex
	kept []string
}

func (l *LogRecorder) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo
}
func (l *LogRecorder) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l *LogRecorder) WithGroup(string) slog.Handler      { return l }

func (l *LogRecorder) Handle(_ context.Context, r slog.Record) error {
	line := r.Message
	r.Attrs(func(a slog.Attr) bool {
		line += fmt.Sprintf(" %s=%v", a.Key, a.Value)
		return true
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kept = append(l.kept, line)
	return nil
}

func (l *LogRecorder) Lines() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]string(nil), l.kept...)
}

// logged wants exactly one line in the log, with all of words in it, and forgets it.
func (h *Harness) WantLog(words ...string) {
	h.t.Helper()
	all := h.Log.Lines()
	if len(all) != 1 {
		h.t.Fatalf("%d lines in the log, want 1: %q", len(all), all)
	}
	for _, word := range words {
		if !strings.Contains(all[0], word) {
			h.t.Errorf("log line %q lacks %q", all[0], word)
		}
	}
	h.Log.mu.Lock()
	h.Log.kept = nil
	h.Log.mu.Unlock()
}

// quiet wants nothing in the log, but for batches that were refused.
func (h *Harness) WantNoLog() {
	h.t.Helper()
	all := slices.DeleteFunc(h.Log.Lines(), func(line string) bool { return strings.HasPrefix(line, "batch refused") })
	if len(all) > 0 {
		h.t.Errorf("the log has %q", all)
	}
}
