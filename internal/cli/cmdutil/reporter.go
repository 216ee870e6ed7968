package cmdutil

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/escape"
)

// ProgressInterval is the time between status line updates.
const ProgressInterval = 250 * time.Millisecond

// Reporter writes messages to stderr and, on a terminal, a status line below them. It is safe for
// concurrent use, because the client's goroutines also report.
type Reporter struct {
	mu       sync.Mutex
	w        io.Writer
	now      func() time.Time
	Terminal bool // w is a terminal; it never changes
	shown    bool // a status line is on the screen
}

// Terminal escape sequences. Autowrap is turned off around the status line, because eraseLine would
// not erase a part that wrapped onto the next row.
const (
	eraseLine   = "\r\x1b[K"
	autowrapOff = "\x1b[?7l"
	autowrapOn  = "\x1b[?7h"
)

// Printf writes one escaped message line. Write errors are ignored, as there is nowhere to report
// them.
func (n *Reporter) Printf(format string, args ...any) {
	n.printLine("oncemq: " + escape.Message(fmt.Sprintf(format, args...)))
}

// Warn prints each warning as a line.
func (n *Reporter) Warn(warnings []string) {
	for _, warning := range warnings {
		n.Printf("warning: %s", warning)
	}
}

func (n *Reporter) printLine(line string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.shown {
		line = eraseLine + line
		n.shown = false
	}
	_, _ = io.WriteString(n.w, line+"\n")
}

// Logger returns a logger whose lines appear above the status line.
func (n *Reporter) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(logWriter{n}, nil)) }

// logWriter takes the output of package slog, which writes one whole line at a time.
type logWriter struct{ reporter *Reporter }

// Write implements io.Writer.
func (w logWriter) Write(line []byte) (int, error) {
	w.reporter.printLine(escape.Text(strings.TrimSuffix(string(line), "\n")))
	return len(line), nil
}

// SetStatus replaces the status line. It does nothing unless the output is a terminal.
func (n *Reporter) SetStatus(line string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.Terminal {
		n.shown = true
		_, _ = io.WriteString(n.w, eraseLine+autowrapOff+escape.Message(line)+autowrapOn)
	}
}

// ClearStatus erases the status line.
func (n *Reporter) ClearStatus() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.shown {
		n.shown = false
		_, _ = io.WriteString(n.w, eraseLine)
	}
}

// Watch refreshes the status line on a terminal, by calling text from another goroutine. The
// returned function stops that and erases the line.
func (n *Reporter) Watch(text func(took time.Duration) string) (end func()) {
	if !n.Terminal {
		return func() {}
	}
	start := n.now()
	return Every(ProgressInterval, func() { n.SetStatus(text(n.now().Sub(start))) }, n.ClearStatus)
}

// Waiting returns a status text for Reporter.Watch: the operation and the elapsed time.
func Waiting(what string) func(time.Duration) string {
	return func(took time.Duration) string { return fmt.Sprintf("%s: %.0f s", what, took.Seconds()) }
}

// Every calls do at each interval on a new goroutine. The returned function stops that goroutine
// and then calls last.
func Every(interval time.Duration, do, last func()) (end func()) {
	quit, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-quit:
				return
			case <-ticker.C:
				do()
			}
		}
	}()
	return func() {
		close(quit)
		<-ended
		last()
	}
}
