package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// Env is the world of a command.
type Env struct {
	In  io.Reader
	Out io.Writer // records and results
	Err io.Writer // everything said to a person
	// Prompt shows questions on the terminal that In reads. It is used only if InTerminal is set.
	Prompt io.Writer
	// Which of them is a terminal: a person is there to type, or to look at a line that changes.
	InTerminal, OutTerminal, ErrTerminal bool
	InBytes                              int64     // how much there is to read, when In is a file; else 0
	OutFile                              bool      // nobody sees what goes into Out, and no other command speaks of it
	OutPipe                              PipeState // nil unless Out is a pipe
	Now                                  func() time.Time
	Random                               func() float64 // from 0 on, below 1; called by several goroutines

	// OutWritable waits up to a timeout until a write to Out would not block. It is used only if
	// OutPipe is set.
	OutWritable func(timeout time.Duration) bool
}

func (e Env) reporter() *reporter { return &reporter{w: e.Err, terminal: e.ErrTerminal} }

// Watch shows a line on stderr while something takes its time, when a person looks at it: what text returns, each time
// anew. The function that it returns ends that, and leaves nothing of it. text is called from another goroutine.
func (e Env) Watch(text func(took time.Duration) string) (end func()) {
	return e.reporter().watch(e.Now, text)
}

// waiting is a text for watch that says what takes its time.
func waiting(what string) func(time.Duration) string {
	return func(took time.Duration) string { return fmt.Sprintf("%s: %.0f s", what, took.Seconds()) }
}

// errNotConfirmed says that a person was asked and did not say yes.
var errNotConfirmed = errors.New("not confirmed: nothing was changed")

// confirm asks a yes/no question if stdin is a terminal. Otherwise the answer is yes.
func (e Env) confirm(ctx context.Context, question string) error {
	if !e.InTerminal {
		return nil
	}
	if _, err := fmt.Fprintf(e.Prompt, "%s [y/N] ", question); err != nil {
		return err
	}
	in := newBlockReader(e.In) // which Ctrl-C ends, unlike a read
	defer in.close()
	var response []byte
	err := in.each(ctx, func(block []byte) error {
		response = append(response, block...)
		if bytes.IndexByte(response, '\n') >= 0 || len(response) > blockBytes {
			return io.EOF
		}
		return nil
	})
	if !bytes.HasSuffix(response, []byte("\n")) {
		_, _ = fmt.Fprintln(e.Prompt)
	}
	if errors.Is(err, context.Canceled) {
		return ErrInterrupted
	}
	switch strings.ToLower(strings.TrimSpace(string(response))) {
	case "y", "yes":
		return nil
	}
	return errNotConfirmed
}

// every calls a function again and again, until the function that it returns is called: which calls last.
func every(interval time.Duration, do, last func()) (end func()) {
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
