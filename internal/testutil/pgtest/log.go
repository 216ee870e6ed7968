package pgtest

import (
	"bytes"
	"sync"
)

// keptLogBytes is how much of a log is kept at least. Up to twice as much is.
const keptLogBytes = 16 << 10

// logTail keeps the end of the output of a sandbox's programs, and reports when a text appears.
type logTail struct {
	mu     sync.Mutex
	tail   []byte
	wanted []byte
	from   int // where in tail the search for wanted starts
	found  chan struct{}
}

// expect returns a channel that is closed once text appears in later output.
func (l *logTail) expect(text string) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.wanted = []byte(text)
	l.from = len(l.tail)
	l.found = make(chan struct{})
	return l.found
}

func (l *logTail) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.tail = append(l.tail, p...)
	if l.wanted != nil && bytes.Contains(l.tail[l.from:], l.wanted) {
		l.wanted = nil
		close(l.found)
	}

	if excess := len(l.tail) - keptLogBytes; excess > keptLogBytes {
		l.tail = bytes.Clone(l.tail[excess:])
		l.from = max(0, l.from-excess)
	}
	return len(p), nil
}

func (l *logTail) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()

	return string(l.tail)
}
