package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/cli/escape"
)

// Env holds a command's standard streams, clock and source of randomness.
type Env struct {
	In  io.Reader
	Out io.Writer // records and results
	Err io.Writer // warnings, progress and summaries
	// Prompt shows questions on the terminal that In reads. It is used only if InTerminal is set.
	Prompt io.Writer
	// HideInput turns the echo of that terminal off, until restore is called.
	HideInput func() (restore func(), err error)
	// These report which streams are terminals, where a user can type or watch a status line.
	InTerminal, OutTerminal, ErrTerminal bool
	InBytes                              int64 // size of In if it is a regular file, else 0
	// Out is a regular file, so progress can be shown on Err
	OutFile bool
	OutPipe PipeState // nil unless Out is a pipe
	Now     func() time.Time
	// returns numbers in [0, 1); must be safe for concurrent use
	Random func() float64

	// OutWritable waits up to a timeout until a write to Out would not block. It is used only if
	// OutPipe is set.
	OutWritable func(timeout time.Duration) bool
}

func (e Env) reporter() *reporter { return &reporter{w: e.Err, terminal: e.ErrTerminal} }

// Watch shows a status line on Err, if that is a terminal, and refreshes it periodically by calling
// text from another goroutine. The returned function stops the updates and erases the line.
func (e Env) Watch(text func(took time.Duration) string) (end func()) {
	return e.reporter().watch(e.Now, text)
}

// waiting returns a status text for watch: the operation and the elapsed time.
func waiting(what string) func(time.Duration) string {
	return func(took time.Duration) string { return fmt.Sprintf("%s: %.0f s", what, took.Seconds()) }
}

// errNotConfirmed means that the user declined a confirmation prompt.
var errNotConfirmed = errors.New("not confirmed: nothing was changed")

// confirm asks a yes/no question if stdin is a terminal. Otherwise it assumes yes.
func (e Env) confirm(ctx context.Context, question string) error {
	if !e.InTerminal {
		return nil
	}
	response, err := e.ask(ctx, escape.Message(question)+" [y/N] ")
	if response = strings.ToLower(response); err == nil && response != "y" && response != "yes" {
		return errNotConfirmed
	}
	return err
}

// ask shows a prompt and returns the line that the user types, without surrounding space.
func (e Env) ask(ctx context.Context, prompt string) (string, error) {
	line, err := e.askLine(ctx, prompt)
	return strings.TrimSpace(line), err
}

// askLine is ask that removes only the line ending.
func (e Env) askLine(ctx context.Context, prompt string) (string, error) {
	if _, err := io.WriteString(e.Prompt, prompt); err != nil {
		return "", err
	}
	typed := make(chan []byte, 1)
	go func() { // Ctrl-C does not interrupt a read
		// Reading ahead would take the response to the next prompt.
		var line []byte
		for b := make([]byte, 1); len(line) < blockBytes && !bytes.HasSuffix(line, []byte("\n")); line = append(line, b[0]) {
			if _, err := io.ReadFull(e.In, b); err != nil {
				break
			}
		}
		typed <- line
	}()
	var line []byte
	var err error
	select {
	case line = <-typed:
	case <-ctx.Done():
		err = ErrInterrupted
	}
	if !bytes.HasSuffix(line, []byte("\n")) {
		_, _ = fmt.Fprintln(e.Prompt)
	}
	return strings.TrimRight(string(line), "\r\n"), err
}

// every calls do at each interval on a new goroutine. The returned function stops that goroutine
// and then calls last.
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
