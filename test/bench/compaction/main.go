// Command compaction measures log compaction on real brokers, and compares with its targets.
//
//	go run ./test/bench/compaction --check
//	go run ./test/bench/compaction --only endless --updates 1000000000 --elections 1000
//
// The parts, which --only selects:
//
//	endless  1,000 keys are updated on three nodes during elections; their size and files at rest
//	disk     the largest size at rest against the live data, while random keys are updated
//	pass     the cleaning rate per CPU second, and produce latency during a pass against without
//	others   a topic without compaction against a build from before it: bytes on disk and CPU time
//
// The defaults take about two minutes and 2 GiB of disk. Run it on an idle Linux machine. The part
// others needs the git history, or --baseline.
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
	"github.com/oncemq/oncemq/test/internal/targets"
)

const (
	mib = 1 << 20
	// beforeCompaction is the last commit without log compaction.
	beforeCompaction = "a376096"
)

// config holds the flags.
type config struct {
	only                  []string
	updates, elections    int
	segmentBytes          int
	liveMiB, passMiB      int
	rounds                int
	duration              time.Duration
	check                 bool
	dir, binary, baseline string
}

var parts = []struct {
	name string
	run  func(*benchmark, context.Context) error
}{
	{"endless", (*benchmark).endless}, {"disk", (*benchmark).disk}, {"pass", (*benchmark).pass}, {"others", (*benchmark).others},
}

func parseFlags(args []string) (config, error) {
	var cfg config
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	flags := flag.NewFlagSet("bench/compaction", flag.ContinueOnError)
	only := flags.String("only", strings.Join(names, ","), "comma-separated parts to run")
	flags.IntVar(&cfg.updates, "updates", 10_000_000, "endless: records to write")
	flags.IntVar(&cfg.elections, "elections", 100, "endless: leader changes, of which every twentieth follows a kill")
	flags.IntVar(&cfg.segmentBytes, "segment-bytes", 16*mib, "segment.bytes of the compacted topics")
	flags.IntVar(&cfg.liveMiB, "live", 128, "disk: MiB of keys and values")
	flags.IntVar(&cfg.passMiB, "pass", 768, "pass: MiB of the log to clean")
	flags.IntVar(&cfg.rounds, "rounds", 5, "pass, others: measurements of each ratio, at least 2")
	flags.DurationVar(&cfg.duration, "duration", 3*time.Second, "pass, others: length of a measurement")
	flags.BoolVar(&cfg.check, "check", false, "fail if a target is missed")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory (default: the temporary directory)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	flags.StringVar(&cfg.baseline, "baseline", "", "others: broker binary to compare with (default: build commit "+beforeCompaction+")")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	cfg.only = strings.Split(*only, ",")
	for _, name := range cfg.only {
		if !slices.Contains(names, name) {
			return cfg, fmt.Errorf("--only: unknown part %q: must be one of %s", name, strings.Join(names, ", "))
		}
	}
	if cfg.updates < endlessKeys || cfg.elections < 0 || cfg.rounds < 2 || min(cfg.segmentBytes, cfg.liveMiB, cfg.passMiB) < 1 || cfg.duration <= 0 {
		return cfg, fmt.Errorf("--updates must be at least %d, --elections at least 0, --rounds at least 2, and all else positive", endlessKeys)
	}
	return cfg, nil
}

func main() { runner.Main("bench/compaction", parseFlags, run) }

// benchmark is one run.
type benchmark struct {
	config
	report targets.Report
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	b := &benchmark{config: cfg, report: targets.Report{Out: out}}
	if b.dir, err = os.MkdirTemp(cfg.dir, "oncemq-bench-compaction-"); err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if b.binary, err = runner.Binary(ctx, cfg.binary, b.dir); err != nil {
		return err
	}
	for _, p := range parts {
		if slices.Contains(cfg.only, p.name) {
			if err := p.run(b, ctx); err != nil {
				return fmt.Errorf("%s: %w", p.name, err)
			}
		}
	}
	if cfg.check {
		return b.report.Err()
	}
	return nil
}

// others compares a topic without compaction on this build and on the baseline.
func (b *benchmark) others(ctx context.Context) error {
	return targets.Baseline{
		Feature: "compaction", Commit: beforeCompaction, Before: b.baseline, Now: b.binary, Dir: b.dir, Rounds: b.rounds, Duration: b.duration,
	}.Compare(ctx, &b.report)
}
