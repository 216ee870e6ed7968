package sim

import (
	"fmt"
	"hash"
	"hash/fnv"
	"io"
	"reflect"
	"time"
)

// traceLines is how many recent events are kept as text.
const traceLines = 400

// trace is the history of a run: a hash of all events, and the latest ones as text.
type trace struct {
	sum   hash.Hash64
	lines []string // ring buffer
	next  int
	steps int
	out   io.Writer // may be nil
}

func newTrace(out io.Writer) *trace { return &trace{sum: fnv.New64a(), out: out} }

// add records an event. The hash covers its time and arguments but no wording (the format and the
// text of errors), so that hashes can be compared across a refactoring.
func (t *trace) add(now time.Duration, format string, args ...any) {
	t.note(now, format, args...)
	fmt.Fprintln(t.sum, int64(now))
	for _, arg := range args {
		switch v := reflect.ValueOf(arg); {
		case v.CanInt():
			fmt.Fprintln(t.sum, v.Int())
		case v.CanUint():
			fmt.Fprintln(t.sum, v.Uint())
		case v.Kind() == reflect.Bool || v.Kind() == reflect.String:
			fmt.Fprintln(t.sum, v)
		default:
			fmt.Fprintln(t.sum, v.IsValid())
		}
	}
}

// note adds a line that is not part of the hash.
func (t *trace) note(now time.Duration, format string, args ...any) {
	line := fmt.Sprintf("%11.6f ", now.Seconds()) + fmt.Sprintf(format, args...)
	if t.next == len(t.lines) && len(t.lines) < traceLines {
		t.lines = append(t.lines, line)
	} else {
		t.lines[t.next] = line
	}
	t.next = (t.next + 1) % traceLines
	if t.out != nil {
		fmt.Fprintln(t.out, line)
	}
}

// tail returns the last events, oldest first.
func (t *trace) tail() []string {
	if len(t.lines) < traceLines {
		return t.lines
	}
	return append(append([]string(nil), t.lines[t.next:]...), t.lines[:t.next]...)
}

// Write adds a product log line to the trace.
func (w *world) Write(line []byte) (int, error) {
	w.trace.note(w.now, "log: %s", string(line[:max(len(line)-1, 0)]))
	return len(line), nil
}
