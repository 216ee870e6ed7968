package cli

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// notices is everything that is said on stderr: lines, and on a terminal one more below them that is written over.
// Goroutines of the client speak as well, hence the lock.
type reporter struct {
	mu       sync.Mutex
	w        io.Writer
	terminal bool
	shown    bool // a line that is to be written over
}

// overwrite returns to the begin of the line and clears it. In between cut and wrap a line that is longer than the
// terminal is wide does not go on in the next one, where nothing would write over it.
const (
	eraseLine   = "\r\x1b[K"
	autowrapOff = "\x1b[?7l"
	autowrapOn  = "\x1b[?7h"
)

// say writes one line. An error is of no use: there is nowhere left to report it.
func (n *reporter) printf(format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	prefix := "oncemq: "
	if n.shown {
		prefix = eraseLine + prefix
		n.shown = false
	}
	_, _ = fmt.Fprintf(n.w, prefix+format+"\n", args...)
}

// show puts a line in the place of the one shown before. It is for terminals only: elsewhere it does nothing.
func (n *reporter) setStatus(line string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.terminal {
		n.shown = true
		_, _ = io.WriteString(n.w, eraseLine+autowrapOff+line+autowrapOn)
	}
}

// clear removes the line that is shown.
func (n *reporter) clearStatus() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.shown {
		n.shown = false
		_, _ = io.WriteString(n.w, eraseLine)
	}
}

// watch shows what text returns, again and again, until the function that it returns is called.
func (n *reporter) watch(now func() time.Time, text func(took time.Duration) string) (end func()) {
	if !n.terminal {
		return func() {}
	}
	start := now()
	return every(progressInterval, func() { n.setStatus(text(now().Sub(start))) }, n.clearStatus)
}
