// Package runner is the shared main function of the test programs: flags, signals, the broker
// binary and the exit status.
//
// Main parses the flags and runs the program with a context that SIGINT and SIGTERM cancel. It
// prints any error and exits with 2 for invalid flags, 1 for a failure, or the status given to
// Exit.
package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Main runs the program with the given name. It returns on success and exits otherwise.
func Main[C any](name string, parse func([]string) (C, error), run func(context.Context, C, io.Writer) error) {
	cfg, err := parse(os.Args[1:])
	if err != nil {
		err = Exit(2, err)
	} else {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		err = run(ctx, cfg, os.Stdout)
		stop()
	}
	if status := report(os.Stderr, name, err); status != 0 {
		os.Exit(status)
	}
}

// report prints err, unless it only carries a status, and returns the exit status.
func report(out io.Writer, name string, err error) (status int) {
	if err == nil {
		return 0
	}
	exit, ok := errors.AsType[*exitError](err)
	if !ok {
		exit = &exitError{status: 1, err: err}
	}
	if exit.err != nil {
		fmt.Fprintf(out, "%s: %v\n", name, err)
	}
	return exit.status
}

type exitError struct {
	status int
	err    error
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("status %d", e.status)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// Exit returns an error that makes Main exit with status. If err is nil nothing is printed, and
// status 0 is a success.
func Exit(status int, err error) error {
	if status == 0 && err == nil {
		return nil
	}
	return &exitError{status: status, err: err}
}

// Binary returns given if it is not empty. Otherwise it builds the broker into dir and returns its
// path.
func Binary(ctx context.Context, given, dir string) (string, error) {
	if given != "" {
		return given, nil
	}
	return brokerproc.Build(ctx, dir)
}
