//go:build linux

// Command compare measures OnceMQ against Apache Kafka, release 0.1.0, a bare WAL and the bare disk,
// checks the performance targets, and writes the measured part of docs/benchmarks.md. `make bench`
// runs it.
//
//	go run ./test/bench/compare
//	go run ./test/bench/compare --only latency,fetch --rounds 5
//	go run ./test/bench/compare --only none
//
// Each row is saved in docs/benchmarks.json as soon as it is measured, and the page and its plots
// are generated from that file. So a run of some rows keeps the others. The exit status is 1 if a
// row could not be measured; a missed target is only reported.
//
// A full run takes about 13 minutes. It needs Linux, an idle machine, a JDK, Maven, the git
// history, an open file limit of 20,000 and 10 GiB of disk.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	rows             []row
	rounds           int
	duration, warmup time.Duration
	binary, baseline string
	dir, docs        string
}

func parseFlags(args []string) (cfg config, err error) {
	flags := flag.NewFlagSet("bench/compare", flag.ContinueOnError)
	only := flags.String("only", "", "rows to measure, or none to only generate the page (default: all): "+rowNames())
	flags.IntVar(&cfg.rounds, "rounds", 3, "runs of each broker per row, 1 to 100")
	flags.DurationVar(&cfg.duration, "duration", 4*time.Second, "measured time of each run, 100ms to 30s")
	flags.DurationVar(&cfg.warmup, "warmup", time.Minute, "load on Apache Kafka before its first run, 1s to 5m")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq); disk faults always come from a build of this tree")
	flags.StringVar(&cfg.baseline, "baseline", "", "binary to compare three nodes with (default: build release 0.1.0)")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory, on the disk to measure (default: the temporary directory)")
	flags.StringVar(&cfg.docs, "docs", "docs", "directory of benchmarks.md, benchmarks.json and images/")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	switch {
	case cfg.rounds < 1 || cfg.rounds > 100:
		return cfg, fmt.Errorf("--rounds %d is outside 1 to 100", cfg.rounds)
	case cfg.duration < 100*time.Millisecond || cfg.duration > 30*time.Second:
		return cfg, fmt.Errorf("--duration %v is outside 100ms to 30s", cfg.duration)
	case cfg.warmup < time.Second || cfg.warmup > 5*time.Minute:
		return cfg, fmt.Errorf("--warmup %v is outside 1s to 5m", cfg.warmup)
	}
	cfg.rows, err = selectRows(*only)
	return cfg, err
}

func rowNames() string {
	var names []string
	for _, r := range rows() {
		names = append(names, r.name)
	}
	return strings.Join(names, ", ")
}

// selectRows returns the rows that --only names, in the order of the table.
func selectRows(only string) ([]row, error) {
	all := rows()
	switch only {
	case "":
		return all, nil
	case "none":
		return nil, nil
	}
	names := strings.Split(only, ",")
	for _, name := range names {
		if !slices.ContainsFunc(all, func(r row) bool { return r.name == name }) {
			return nil, fmt.Errorf("unknown row %q in --only: must be none, or among %s", name, rowNames())
		}
	}
	return slices.DeleteFunc(all, func(r row) bool { return !slices.Contains(names, r.name) }), nil
}

func main() { runner.Main("bench/compare", parseFlags, run) }

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	saved, err := loadResults(cfg.docs)
	if err != nil {
		return err
	}
	if _, _, err := readPage(cfg.docs); err != nil { // fail now, not after the first row
		return err
	}
	if len(cfg.rows) == 0 {
		return writePage(cfg.docs, saved)
	}
	s, err := newSession(ctx, cfg, out)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.stopPair(), os.RemoveAll(s.dir)) }()
	var failures []error
	for _, r := range cfg.rows {
		started := time.Now()
		fmt.Fprintf(out, "%s: %s\n", r.name, r.title)
		res := result{Conditions: s.conditions, Values: values{}}
		err := s.measure(ctx, r, res.Values)
		if ctx.Err() != nil {
			return errors.Join(append(failures, ctx.Err())...) // the row keeps its saved result
		}
		if err != nil {
			fmt.Fprintf(out, "  FAILED: %v\n", err)
			res.Failed, failures = true, append(failures, fmt.Errorf("%s: %w", r.name, err))
		}
		for _, t := range r.targets {
			measured, verdict := t.judge(res)
			fmt.Fprintf(out, "  %s %s: %s, %s\n", t.name, t.bound(), measured, verdict)
		}
		fmt.Fprintf(out, "  took %.0f s\n", time.Since(started).Seconds())
		saved[r.name] = res
		if err := errors.Join(saved.save(cfg.docs), writePage(cfg.docs, saved)); err != nil {
			return err
		}
	}
	return errors.Join(failures...)
}
