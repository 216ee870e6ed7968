package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// ReadPassword reads a password from In. On a terminal it asks for it without an echo, twice if the
// password is new.
func (e Env) ReadPassword(ctx context.Context, user string, isNew bool) (secret.Value, error) {
	if !e.InTerminal {
		return e.readPipedPassword(ctx)
	}
	restore, err := e.HideInput()
	if err != nil {
		return secret.Value{}, fmt.Errorf("turn the terminal's echo off: %w", err)
	}
	defer restore()
	text, err := e.askLine(ctx, fmt.Sprintf("Password for %q: ", user))
	if err != nil || !isNew || text == "" {
		return secret.New(text), err
	}
	again, err := e.askLine(ctx, "Repeat the password: ")
	if err == nil && again != text {
		err = errors.New("the passwords differ")
	}
	return secret.New(text), err
}

func (e Env) readPipedPassword(ctx context.Context) (secret.Value, error) {
	in := newBlockReader(e.In) // unlike a plain read, this can be interrupted by Ctrl-C
	defer in.close()
	var data []byte
	err := in.each(ctx, func(block []byte) error {
		if data = append(data, block...); len(data) > secret.FileBytesMax {
			return errors.New("stdin is too long for a password")
		}
		return nil
	})
	if errors.Is(err, context.Canceled) {
		err = ErrInterrupted
	}
	if err != nil {
		return secret.Value{}, err
	}
	password, err := secret.Read(bytes.NewReader(data))
	if err != nil {
		err = fmt.Errorf("read the password from stdin: %w; pipe it in, or use --password-file", err)
	}
	return password, err
}

// CheckPassword rejects a password that clients could not send.
func CheckPassword(password secret.Value) error {
	switch text := password.Reveal(); {
	case text == "":
		return errors.New("the password is empty")
	case strings.TrimSpace(text) != text:
		return errors.New("the password begins or ends with white space, which clients remove from their properties")
	case !utf8.ValidString(text) || strings.ContainsRune(text, 0):
		return errors.New("the password is not UTF-8 text")
	}
	return nil
}
