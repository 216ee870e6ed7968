package consume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
)

const shell = "/bin/sh"

// The exit codes with which a shell reports that it could not start a program.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
)

// program is the shell command of --exec.
type program struct {
	command        string
	stdout, stderr io.Writer
}

// programFailure means that the program has run, and has not exited with 0.
type programFailure struct{ *os.ProcessState }

func (f programFailure) Error() string { return "the command has ended with " + f.String() }

// check fails if the shell cannot be started or cannot parse the command. It does not run the command.
func (p program) check(ctx context.Context) error {
	err := p.runShell(ctx, nil, os.Environ(), "-nc")
	if errors.As(err, new(programFailure)) && ctx.Err() == nil {
		return errors.New("--exec: the shell cannot parse the command")
	}
	return err
}

// run runs the command with further environment variables, and removes the empty ones of those. It
// returns nil for the exit code 0, a programFailure, or the reason why the command could not start.
func (p program) run(ctx context.Context, stdin []byte, variables map[string]string) error {
	environment := slices.DeleteFunc(os.Environ(), func(inherited string) bool {
		name, _, _ := strings.Cut(inherited, "=")
		_, replaced := variables[name]
		return replaced
	})
	for name, value := range variables {
		if value != "" {
			environment = append(environment, name+"="+value)
		}
	}
	return p.runShell(ctx, stdin, environment, "-c")
}

// runShell runs the shell in a process group of its own, so that Ctrl-C does not end a payment halfway.
// Once ctx ends, that process group gets SIGTERM, and SIGKILL when the shell has failed or after drainMax.
func (p program) runShell(ctx context.Context, stdin []byte, environment []string, flags string) error {
	input, err := unnamedFile(stdin)
	if err != nil {
		return fmt.Errorf("write the command's input: %w", err)
	}
	defer input.Close()

	cmd := exec.CommandContext(ctx, shell, flags, "--", p.command)
	cmd.Env = environment
	cmd.Stdin = input
	cmd.Stdout = p.stdout
	cmd.Stderr = p.stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	cmd.WaitDelay = drainMax

	err = cmd.Run()
	state := cmd.ProcessState
	switch {
	case state == nil:
		return fmt.Errorf("start the command: %w", err)
	case state.Success():
		return nil
	case state.ExitCode() == exitNotExecutable, state.ExitCode() == exitNotFound:
		return fmt.Errorf("the shell could not start the command (%v)", state)
	case ctx.Err() != nil:
		// The shell's children must not go on with a record that another worker gets.
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // fails if none is left
	}
	return programFailure{state}
}

// unnamedFile returns a file with some content, which disappears when it is closed.
//
// With a pipe for its input, a program would see an early end if this process were killed, and could
// take the amount 4000 for 40. A file also need not be read.
func unnamedFile(content []byte) (*os.File, error) {
	f, err := os.CreateTemp("", "oncemq-record-")
	if err != nil {
		return nil, err
	}

	if err = os.Remove(f.Name()); err == nil {
		_, err = f.WriteAt(content, 0)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
