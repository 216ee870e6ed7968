package command

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/cli"
)

// passwordFlag adds --password-file. The returned function reads the password from that file, or else
// from stdin.
func passwordFlag(cmd *cobra.Command, isNew bool) (read func(user string) (secret.Value, error)) {
	path := cmd.Flags().String("password-file", "-", "read the password from `FILE` (-: stdin, with a prompt on a terminal)")
	return func(user string) (password secret.Value, err error) {
		if *path == "-" {
			password, err = environment().ReadPassword(cmd.Context(), user, isNew)
		} else {
			password, err = parseFlag("--password-file", *path, readPasswordFile)
		}
		if errors.Is(err, cli.ErrInterrupted) {
			return password, failed(err)
		}
		if err == nil {
			err = cli.CheckPassword(password)
		}
		return password, err
	}
}

func readPasswordFile(path string) (secret.Value, error) {
	f, err := openPath(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok { // the argument may be the password itself
		err = fmt.Errorf("cannot open the file: %w", pathErr.Err)
	}
	if err != nil {
		return secret.Value{}, err
	}
	defer f.Close()
	return secret.Read(f)
}

// hideInput implements cli.Env.HideInput for the terminal on stdin.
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
