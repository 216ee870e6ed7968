// Command fuzz runs every fuzz target in the repository for a fixed time.
//
//	go run ./test/fuzz --time 60s  # for each target
//	go run ./test/fuzz --total 1h  # for all together
//
// It finds the targets by parsing the test files and runs a few at a time with go test -fuzz. It
// prints one line per target: executions, new interesting inputs and elapsed time. A failing
// target's output follows, with the command to reproduce it. go test saves the input in
// testdata/fuzz, where it becomes a regression test. The status is 1 if a target failed and 2 if
// the targets could not be run.
//
// Interesting inputs stay in Go's build cache, so a later run continues from them.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"regexp"
	"runtime"
	"sync"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

var errFailed = errors.New("a fuzz target failed")

// config holds the flags.
type config struct {
	time     time.Duration
	total    time.Duration  // 0: time applies
	only     *regexp.Regexp // nil: all
	parallel int
	cpus     int
	list     bool
}

// timePerTarget returns how long each of n targets runs.
func (c config) timePerTarget(n int) time.Duration {
	if c.total == 0 {
		return c.time
	}
	rounds := (n + c.parallel - 1) / c.parallel
	return time.Duration(math.Ceil(c.total.Seconds()/float64(rounds))) * time.Second
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("fuzz", flag.ContinueOnError)
	flags.DurationVar(&cfg.time, "time", time.Minute, "time per target, at least 1s")
	flags.DurationVar(&cfg.total, "total", 0, "time for all targets together, without compiling; replaces --time")
	only := flags.String("only", "", "run only the targets whose --list line matches this regular expression")
	flags.IntVar(&cfg.parallel, "parallel", min(2, runtime.NumCPU()), "concurrent targets, at least 1; they share the CPUs")
	flags.IntVar(&cfg.cpus, "cpus", runtime.NumCPU(), "CPUs to use; each concurrent target gets at least one")
	flags.BoolVar(&cfg.list, "list", false, "list the targets without running them")
	if err := flags.Parse(args); err != nil {
		return cfg, err
	}
	switch {
	case flags.NArg() != 0:
		return cfg, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	case cfg.parallel < 1 || cfg.time < time.Second:
		return cfg, errors.New("--parallel must be at least 1, and --time at least 1s")
	case cfg.total < 0:
		return cfg, errors.New("--total must not be negative")
	}
	if *only != "" {
		var err error
		if cfg.only, err = regexp.Compile(*only); err != nil {
			return cfg, fmt.Errorf("invalid --only: %w", err)
		}
	}
	return cfg, nil
}

func main() {
	runner.Main("fuzz", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		err := run(ctx, cfg, out)
		switch {
		case errors.Is(err, errFailed):
			return fmt.Errorf("FAILED: %w", err)
		case err != nil:
			return runner.Exit(2, err)
		}
		return nil
	})
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	root, err := moduleRoot(ctx)
	if err != nil {
		return err
	}
	targets, err := find(root)
	if err != nil {
		return err
	}
	if targets = filter(targets, cfg.only); len(targets) == 0 {
		return errors.New("no fuzz targets selected")
	}
	if cfg.list {
		for _, t := range targets {
			fmt.Fprintln(out, t)
		}
		return nil
	}

	cfg.time = cfg.timePerTarget(len(targets))
	fmt.Fprintf(out, "fuzzing %d targets for %v each\n", len(targets), cfg.time)

	queue := make(chan target)
	var mu sync.Mutex // guards out and failed
	failed := 0
	var workers sync.WaitGroup
	for range cfg.parallel {
		workers.Go(func() {
			for t := range queue {
				r := t.run(ctx, root, cfg.time, max(1, cfg.cpus/cfg.parallel))
				mu.Lock()
				if r.err != nil {
					failed++
				}
				fmt.Fprintln(out, r)
				mu.Unlock()
			}
		})
	}
	for _, t := range targets {
		queue <- t
	}
	close(queue)
	workers.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}
	if failed > 0 {
		return fmt.Errorf("%w: %d of %d", errFailed, failed, len(targets))
	}
	fmt.Fprintf(out, "%d fuzz targets, %v each: all clean\n", len(targets), cfg.time)
	return nil
}

func filter(targets []target, only *regexp.Regexp) []target {
	if only == nil {
		return targets
	}
	var kept []target
	for _, t := range targets {
		if only.MatchString(t.String()) {
			kept = append(kept, t)
		}
	}
	return kept
}
