package oncemqtest

import (
	"fmt"
	"strings"
	"sync"
)

// logBytesMax limits the log that is kept for a failed test.
const logBytesMax = 64 << 10

// logTail is an io.Writer that keeps the latest lines of a log. Each write must be one line.
type logTail struct {
	mu      sync.Mutex
	lines   []string
	bytes   int
	omitted int // lines
}

func (l *logTail) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines, l.bytes = append(l.lines, string(line)), l.bytes+len(line)
	for l.bytes > logBytesMax {
		l.bytes -= len(l.lines[0])
		l.lines = l.lines[1:]
		l.omitted++
	}
	return len(line), nil
}

func (l *logTail) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := strings.Join(l.lines, "")
	if l.omitted > 0 {
		text = fmt.Sprintf("(%d earlier lines omitted)\n%s", l.omitted, text)
	}
	return text
}
