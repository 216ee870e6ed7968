package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"time"
)

const (
	// waitTimeout limits each wait and each command.
	waitTimeout  = 3 * time.Minute
	pollInterval = 200 * time.Millisecond
)

// world has all processes of a run. Its fields change only while no fault is being injected.
type world struct {
	config
	dir     string
	out     io.Writer
	started time.Time
	abort   context.CancelCauseFunc // fails the run from any goroutine
	closers []func() error

	binary, python string
	runbook        runbook

	prod, standby *site
	// active is the site that the clients use. passive has the mirrors, and is nil while a site is
	// lost.
	active, passive *site
	copier          *service
	application

	lanes []*lane
	tally tally
}

// step is a part of the scenario.
type step func(context.Context) error

// play runs the scenario and checks its result.
func (w *world) play(ctx context.Context) error {
	steps := []step{w.build, w.startSites, w.install, w.keepStandby, w.startApplication}
	if w.without != "" {
		steps = append(steps, w.loseSite, w.failOver, w.countResent, w.drain, w.judgeRemoval)
		return runSteps(ctx, steps...)
	}

	// The faults pause for the runbook's steps, which an operator would repeat if they failed.
	phases := 3*w.losses + 1
	faults := func(ctx context.Context) error { return w.injectFaults(ctx, w.duration/time.Duration(phases)) }
	cycle := []step{
		faults, w.loseSite, w.failOver,
		faults, w.countResent, w.copyBack,
		faults, w.switchBack,
	}
	return runSteps(ctx, slices.Concat(steps, slices.Repeat(cycle, w.losses), []step{faults, w.drain, w.awaitCheckpoint, w.judge})...)
}

func runSteps(ctx context.Context, steps ...step) error {
	for _, next := range steps {
		if err := next(ctx); err != nil {
			return err
		}
	}
	return nil
}

// close kills all processes, the latest first.
func (w *world) close() (err error) {
	for _, closer := range slices.Backward(w.closers) {
		err = errors.Join(err, closer())
	}
	return err
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

func (w *world) logf(format string, args ...any) {
	fmt.Fprintf(w.out, "%6.1f s: %s\n", time.Since(w.started).Seconds(), fmt.Sprintf(format, args...))
}

// await calls check until it succeeds. After waitTimeout it returns the last error.
func await(ctx context.Context, what string, check step) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	var last error
	for ctx.Err() == nil {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
		sleep(ctx, pollInterval)
	}
	return fmt.Errorf("wait for %s: %w", what, errors.Join(ctx.Err(), last))
}

// sleep returns early if ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
