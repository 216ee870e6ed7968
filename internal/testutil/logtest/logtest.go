// Package logtest collects and checks log output in tests.
package logtest

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
)

// Buffer collects log output.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *Buffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *Buffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// Logger returns a logger that writes text lines to the buffer.
func (l *Buffer) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// Lines returns the number of lines that contain text.
func (l *Buffer) Lines(text string) (n int) {
	for line := range strings.Lines(l.String()) {
		if strings.Contains(line, text) {
			n++
		}
	}
	return n
}

// Count returns how often text occurs.
func (l *Buffer) Count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

// Reset clears the log.
func (l *Buffer) Reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Reset()
}

// Take waits for the log's writer, and returns and clears the log.
func (l *Buffer) Take() string {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.text.Reset()
	return l.text.String()
}

// WantOnly checks that log has one line for each text, in order.
func WantOnly(t *testing.T, log string, want ...string) {
	t.Helper()
	if !slices.EqualFunc(slices.Collect(strings.Lines(log)), want, strings.Contains) {
		t.Errorf("log:\n%swant lines with:\n%s", log, strings.Join(want, "\n"))
	}
}

// WantCounts checks how often each text occurs in log.
func WantCounts(t *testing.T, log string, want map[string]int) {
	t.Helper()
	for text, count := range want {
		if got := strings.Count(log, text); got != count {
			t.Errorf("%q occurs %d times, want %d, in:\n%s", text, got, count, log)
		}
	}
}
