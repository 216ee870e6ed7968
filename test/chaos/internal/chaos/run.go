// Package chaos is the runner of the chaos tests. It has their common flags, the working directory,
// the brokers, the kinds of fault with their schedule, and the waits.
//
//  1. A broker that exits by itself is a violation.
//  2. A violation ends the faults. The logs are still read back and checked, which says more than the
//     first symptom.
//  3. A run in which a fault has had no effect fails as inconclusive.
//  4. A failed run prints its seed and keeps its working directory. The seed repeats the random
//     choices but not their timing, so it makes a violation likely to recur, not certain.
package chaos

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// Run is one run of a chaos test. Its fields must not change once other goroutines use it.
type Run struct {
	*harness.Harness
	Out    io.Writer
	Seed   uint64
	Binary string // set by --binary or by Build
	Dir    string // the working directory, as an absolute path
	// Timeout limits each wait for a condition, and each command.
	Timeout time.Duration
	// Reexec, if the flags' parser sets it, runs the test in another process instead of this one.
	Reexec func(context.Context) (status int, err error)

	name     string
	began    time.Time
	cleanups []func(failure error) error
	failures error
}

// New returns a run that has no working directory yet.
func New(name string, out io.Writer) *Run {
	r := &Run{Harness: harness.New(), Out: out, Timeout: time.Minute, name: name, began: time.Now()}
	r.RetryBackoff = 10 * time.Millisecond
	return r
}

// Main runs a test with the program's arguments. It returns on success and exits otherwise.
func Main[C any](name string, parse func(*Run, []string) (C, error), test func(context.Context, *Run, C) error) {
	r := New(name, os.Stdout)
	parseArgs := func(args []string) (C, error) { return parse(r, args) }

	runner.Main(name, parseArgs, func(ctx context.Context, cfg C, _ io.Writer) error {
		if r.Reexec == nil {
			return r.Do(func() error { return test(ctx, r, cfg) })
		}
		status, err := r.Reexec(ctx)
		return cmp.Or(err, runner.Exit(status, nil))
	})
}

// Flags returns a new set with the flags of all tests.
func (r *Run) Flags() *flag.FlagSet {
	flags := flag.NewFlagSet(r.name, flag.ContinueOnError)
	flags.Uint64Var(&r.Seed, "seed", uint64(rand.Uint32()), "random seed, by default a new one for each run")
	flags.StringVar(&r.Binary, "binary", "", "broker binary to run; for disk faults, a build of faultbroker (default: build it)")
	flags.StringVar(&r.Dir, "data", "", "working directory, which must not exist and is removed on success (default: a temporary one)")
	return flags
}

// Do calls test in a new working directory, and cleans up. Its error has all that went wrong.
func (r *Run) Do(test func() error) error {
	brokerproc.ClearEnv()
	if err := r.createDir(); err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	fmt.Fprintf(r.Out, "%s: seed %d, data in %s\n", r.name, r.Seed, r.Dir)

	err := test()
	if err == harness.ErrViolated { // Err has the details
		err = cmp.Or(r.Err(), err)
	} else {
		err = errors.Join(r.Err(), err)
	}
	err = errors.Join(err, r.failures)
	for _, cleanUp := range slices.Backward(r.cleanups) {
		err = errors.Join(err, cleanUp(err))
	}

	if err != nil {
		return fmt.Errorf("FAILED, seed %d: %w\ndata and logs are kept in %s", r.Seed, err, r.Dir)
	}
	r.Logf("%s has finished", r.name)
	return os.RemoveAll(r.Dir)
}

// createDir accepts no existing directory, because a successful run removes it.
func (r *Run) createDir() (err error) {
	if r.Dir == "" {
		r.Dir, err = os.MkdirTemp("", "oncemq-"+r.name+"-")
	} else {
		err = os.Mkdir(r.Dir, 0o700)
	}
	if err == nil {
		r.Dir, err = filepath.Abs(r.Dir)
	}
	return err
}

// AtEnd has Do call cleanUp with the run's error, before the functions that were added earlier.
func (r *Run) AtEnd(cleanUp func(failure error) error) { r.cleanups = append(r.cleanups, cleanUp) }

// CloseAtEnd is AtEnd for a function that is the same after a failure.
func (r *Run) CloseAtEnd(cleanUp func() error) { r.AtEnd(func(error) error { return cleanUp() }) }

// Fail records a failure that does not end the run, such as a fault without an effect. Unlike
// Violate, it is not safe for concurrent use.
func (r *Run) Fail(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	r.Logf("FAILURE: %v", err)
	r.failures = errors.Join(r.failures, err)
}

// TakeFailures returns the errors of Fail, which then no longer fail the run.
func (r *Run) TakeFailures() error {
	err := r.failures
	r.failures = nil
	return err
}

// Logf prints a line, after the time since the run began.
func (r *Run) Logf(format string, args ...any) {
	fmt.Fprintf(r.Out, "%6.1f s: %s\n", time.Since(r.began).Seconds(), fmt.Sprintf(format, args...))
}

// Path returns the path of a file in the working directory.
func (r *Run) Path(name string) string { return filepath.Join(r.Dir, name) }

// Rand returns one of the seed's independent streams.
func (r *Run) Rand(stream int) *rand.Rand { return rand.New(rand.NewPCG(r.Seed, uint64(stream))) }

// Step is a part of a test.
type Step func(context.Context) error

// Steps takes steps until one fails.
func Steps(ctx context.Context, steps ...Step) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}
