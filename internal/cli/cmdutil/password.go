package cmdutil

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/secret"
)

// PasswordFlag adds --password-file. The returned function reads the password from that file, or
// else from stdin.
func PasswordFlag(cmd *cobra.Command, isNew bool) (read func(user string) (secret.Value, error)) {
	path := cmd.Flags().String("password-file", "-", "read the password from `FILE` (-: stdin, with a prompt on a terminal)")
	return func(user string) (password secret.Value, err error) {
		if *path == "-" {
			password, err = EnvOf(cmd).readPassword(cmd.Context(), user, isNew)
		} else {
			password, err = ParseFlag("--password-file", *path, ReadPasswordFile)
		}
		if errors.Is(err, ErrInterrupted) {
			return password, Failed(err)
		}
		if err == nil {
			err = checkPassword(password)
		}
		return password, err
	}
}

// ReadPasswordFile reads a password. If the file cannot be opened, the error omits the path.
func ReadPasswordFile(path string) (secret.Value, error) {
	f, err := OpenPath(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok { // the argument may be the password itself
		err = fmt.Errorf("cannot open the file: %w", pathErr.Err)
	}
	if err != nil {
		return secret.Value{}, err
	}
	defer f.Close()
	return secret.Read(f)
}

// hideInput turns off the echo of the terminal on stdin, until restore is called.
//
// ReadPassword of golang.org/x/term does that only once it reads, so the terminal would show a
// password that a script types as soon as it sees the prompt.
func hideInput() (restore func(), err error) {
	fd := int(os.Stdin.Fd())
	before, err := unix.IoctlGetTermios(fd, getTermios)
	if err != nil {
		return nil, err
	}
	hidden := *before
	hidden.Lflag = hidden.Lflag&^unix.ECHO | unix.ECHONL
	return func() { _ = unix.IoctlSetTermios(fd, setTermios, before) }, unix.IoctlSetTermios(fd, setTermios, &hidden)
}

// readPassword reads a password from In. On a terminal it asks for it without an echo, twice if the
// password is new.
func (e Env) readPassword(ctx context.Context, user string, isNew bool) (secret.Value, error) {
	if !e.InTerminal {
		return e.readPipedPassword(ctx)
	}
	restore, err := hideInput()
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
	var data []byte
	// Unlike a plain read, this can be interrupted by Ctrl-C.
	err := ReadBlocks(ctx, e.In, func(block []byte) error {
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

// checkPassword rejects a password that clients could not send.
func checkPassword(password secret.Value) error {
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
