package cli

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cli/escape"
)

// reporter writes messages to stderr and, on a terminal, a status line below them. It is safe for
// concurrent use, because the client's goroutines also report.
type reporter struct {
	mu       sync.Mutex
	w        io.Writer
	terminal bool
	shown    bool // a status line is on the screen
}

// Terminal escape sequences. Autowrap is turned off around the status line, because eraseLine would
// not erase a part that wrapped onto the next row.
const (
	eraseLine   = "\r\x1b[K"
	autowrapOff = "\x1b[?7l"
	autowrapOn  = "\x1b[?7h"
)

// printf writes one escaped message line. Write errors are ignored, as there is nowhere to report
// them.
func (n *reporter) printf(format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	prefix := "oncemq: "
	if n.shown {
		prefix = eraseLine + prefix
		n.shown = false
	}
	_, _ = io.WriteString(n.w, prefix+escape.Message(fmt.Sprintf(format, args...))+"\n")
}

// setStatus replaces the status line. It does nothing unless the output is a terminal.
func (n *reporter) setStatus(line string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.terminal {
		n.shown = true
		_, _ = io.WriteString(n.w, eraseLine+autowrapOff+escape.Message(line)+autowrapOn)
	}
}

// clearStatus erases the status line.
func (n *reporter) clearStatus() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.shown {
		n.shown = false
		_, _ = io.WriteString(n.w, eraseLine)
	}
}

// watch refreshes the status line with text until the returned function is called.
func (n *reporter) watch(now func() time.Time, text func(took time.Duration) string) (end func()) {
	if !n.terminal {
		return func() {}
	}
	start := now()
	return every(progressInterval, func() { n.setStatus(text(now().Sub(start))) }, n.clearStatus)
}
