// Command keys measures idempotency keys on real brokers, and compares with their targets.
//
//	go run ./test/bench/keys --check
//	go run ./test/bench/keys --keys 1000000 --only held,produce
//
// The parts, which --only selects:
//
//	held     one partition is filled with keys: memory, size of the runs, restart after a kill and a stop
//	produce  1 KiB records with those keys held, against a topic without keys; new keys that need a read
//	nats     produce, and the same load on NATS JetStream with Nats-Msg-Id
//	others   a topic without keys against a build from before them: bytes on disk and CPU time
//
// The defaults need 25 GiB of disk. Run it on an idle Linux machine. The part nats builds nats-server
// with go install unless --nats is set, and others needs the git history or --baseline.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
	"github.com/oncemq/oncemq/test/internal/targets"
)

const (
	mib = 1 << 20
	// beforeKeys is a commit from just before idempotency keys.
	beforeKeys = "87c3cd0a"
)

var parts = []string{"held", "produce", "nats", "others"}

// config holds the flags.
type config struct {
	only                                  []string
	keys, rounds, batchBytes              int
	duration                              time.Duration
	check                                 bool
	dir, binary, baseline, nats, profiles string
}

func (c *config) has(part string) bool { return slices.Contains(c.only, part) }

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("bench/keys", flag.ContinueOnError)
	only := flags.String("only", strings.Join(parts, ","), "comma-separated parts to run")
	flags.IntVar(&cfg.keys, "keys", 100_000_000, "held, produce, nats: keys to fill the partition with")
	flags.IntVar(&cfg.rounds, "rounds", 5, "produce, nats, others: measurements of each ratio, at least 2")
	flags.DurationVar(&cfg.duration, "duration", 3*time.Second, "produce, nats, others: length of a measurement")
	flags.IntVar(&cfg.batchBytes, "batch-bytes", 64<<10, "produce, nats: size limit of the Kafka client's batches")
	flags.BoolVar(&cfg.check, "check", false, "fail if a target is missed")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory (default: the temporary directory)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	flags.StringVar(&cfg.baseline, "baseline", "", "others: broker binary to compare with (default: build commit "+beforeKeys+")")
	flags.StringVar(&cfg.nats, "nats", "", "nats: nats-server binary to run (default: build "+natsModule+")")
	flags.StringVar(&cfg.profiles, "profiles", "", "produce: directory for the broker's CPU and heap profiles of an extra round with keys")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	cfg.only = strings.Split(*only, ",")
	for _, name := range cfg.only {
		if !slices.Contains(parts, name) {
			return cfg, fmt.Errorf("--only: unknown part %q: must be one of %s", name, strings.Join(parts, ", "))
		}
	}
	if cfg.keys < 1 || cfg.keys > keysMax/2 || cfg.rounds < 2 || cfg.batchBytes < 2*recordBytes || cfg.duration <= 0 {
		return cfg, fmt.Errorf("--keys must be 1 to %d, --rounds at least 2, --batch-bytes at least %d, and --duration positive", keysMax/2, 2*recordBytes)
	}
	return cfg, nil
}

func main() { runner.Main("bench/keys", parseFlags, run) }

// benchmark is one run.
type benchmark struct {
	config
	report targets.Report
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	b := &benchmark{config: cfg, report: targets.Report{Out: out}}
	parent, err := filepath.Abs(cmp.Or(cfg.dir, os.TempDir()))
	if err == nil {
		b.dir, err = os.MkdirTemp(parent, "oncemq-bench-keys-")
	}
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	if b.binary, err = runner.Binary(ctx, cfg.binary, b.dir); err != nil {
		return err
	}
	if b.has("nats") && b.nats == "" {
		if b.nats, err = buildNATS(ctx, b.dir); err != nil {
			return err
		}
	}
	if b.has("held") || b.has("produce") || b.has("nats") {
		if err := b.withNode(ctx, func(n *node) error { return b.withKeysHeld(ctx, n) }); err != nil {
			return err
		}
	}
	if b.has("others") {
		others := targets.Baseline{Feature: "keys", Commit: beforeKeys, Before: b.baseline, Now: b.binary, Dir: b.dir, Rounds: b.rounds, Duration: b.duration}
		if err := others.Compare(ctx, &b.report); err != nil {
			return fmt.Errorf("others: %w", err)
		}
	}
	if cfg.check {
		return b.report.Err()
	}
	return nil
}

// notef prints a figure that has no target.
func (b *benchmark) notef(format string, args ...any) {
	fmt.Fprintf(b.report.Out, "  "+format+"\n", args...)
}
