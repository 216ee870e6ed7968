package servertest

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
)

// LogRecorder is a slog.Handler that records lines at level Info and above, except the
// coordinator's routine Info lines about rebalances and moves.
type LogRecorder struct {
	mu   sync.Mutex
	kept []string
}

// Enabled implements slog.Handler.
func (l *LogRecorder) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo
}

// WithAttrs implements slog.Handler.
func (l *LogRecorder) WithAttrs([]slog.Attr) slog.Handler { return l }

// WithGroup implements slog.Handler.
func (l *LogRecorder) WithGroup(string) slog.Handler { return l }

// Handle implements slog.Handler.
func (l *LogRecorder) Handle(_ context.Context, r slog.Record) error {
	starts := func(prefix string) bool { return strings.HasPrefix(r.Message, prefix) }
	if r.Level == slog.LevelInfo && (starts("consumer group ") || starts("share group members ") || starts("coordinator ")) {
		return nil
	}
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

// Lines returns a copy of the recorded lines.
func (l *LogRecorder) Lines() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return append([]string(nil), l.kept...)
}

// Clear forgets the recorded lines.
func (l *LogRecorder) Clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kept = nil
}

// WantLog checks that exactly one line was logged and that it contains all words, then clears the
// log.
func (h *Harness) WantLog(words ...string) {
	h.t.Helper()
	all := h.Log.Lines()
	if len(all) != 1 {
		h.t.Fatalf("logged %d lines, want 1: %q", len(all), all)
	}
	for _, word := range words {
		if !strings.Contains(all[0], word) {
			h.t.Errorf("log line = %q, want it to contain %q", all[0], word)
		}
	}
	h.Log.Clear()
}

// WantNoLog checks that nothing was logged except rejected batches.
func (h *Harness) WantNoLog() {
	h.t.Helper()
	all := slices.DeleteFunc(h.Log.Lines(), func(line string) bool { return strings.HasPrefix(line, "batch rejected") })
	if len(all) > 0 {
		h.t.Errorf("log = %q, want it empty", all)
	}
}
