package brokerproc

import (
	"bytes"

	"github.com/oncemq/oncemq/internal/base/panics"
)

// panicWatch receives a broker's output, and calls found after each line that reports a contained
// panic. A client's retry would otherwise hide the bug from the test.
type panicWatch struct {
	found   func()
	pending []byte // the start of a line
}

func (w *panicWatch) Write(p []byte) (int, error) {
	w.pending = append(w.pending, p...)
	for {
		line, rest, complete := bytes.Cut(w.pending, []byte("\n"))
		if !complete {
			return len(p), nil
		}
		w.pending = rest

		if bytes.Contains(line, []byte(panics.LogMessage)) {
			w.found()
		}
	}
}
