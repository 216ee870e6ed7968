package cmdutil

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/oncemq/oncemq/internal/base/escape"
)

// ErrNotConfirmed means that the user declined a confirmation prompt.
var ErrNotConfirmed = errors.New("not confirmed: nothing was changed")

// Confirm asks a yes/no question if stdin is a terminal. Otherwise it assumes yes. It returns
// ErrNotConfirmed for any other answer than yes, and ErrInterrupted if ctx ends first.
func (e Env) Confirm(ctx context.Context, question string) error {
	if !e.InTerminal {
		return nil
	}
	response, err := e.Ask(ctx, escape.Message(question)+" [y/N] ")
	if response = strings.ToLower(response); err == nil && response != "y" && response != "yes" {
		return ErrNotConfirmed
	}
	return err
}

// ConfirmAlways prints what a command is about to do and asks for confirmation. Unlike Confirm, it
// fails if there is no terminal to ask on.
func (e Env) ConfirmAlways(ctx context.Context, consequences, question string) error {
	e.Reporter().Printf("%s", consequences)
	if !e.InTerminal {
		return fmt.Errorf("%w; stdin is not a terminal, so pass --yes to confirm", ErrNotConfirmed)
	}
	return e.Confirm(ctx, question)
}

// Ask shows a prompt and returns the line that the user types, without surrounding space.
func (e Env) Ask(ctx context.Context, prompt string) (string, error) {
	line, err := e.askLine(ctx, prompt)
	return strings.TrimSpace(line), err
}

// askLine is Ask that removes only the line ending.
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
