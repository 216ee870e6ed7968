// Command crash kills the broker with SIGKILL under load. It checks that no acknowledged record is
// lost, duplicated or reordered, and that every acknowledged offset is correct.
//
//	go run ./test/chaos/crash --kills 20
//
// Raw idempotent producers keep up to five batches in flight and resend those with an unknown
// outcome byte for byte, while a consumer tails the log. The broker is killed at random points:
// under load, right after a response, while producers resend, during startup and during graceful
// shutdown. Segments are small, so that there are many snapshots to recover from. Meanwhile records
// are deleted, topics are created and deleted, and one partition gets a new producer for almost
// every batch, so that producers expire.
//
// After each restart every producer resends its last five batches per partition twice and requires
// the original offsets, unless it may have expired. It also requests a producer ID, which must be
// new. Deleted data must not reappear, and no more may be deleted than was requested. At the end
// the broker is restarted with SIGTERM, and the whole log is read back and checked with
// internal/tools/verify/history. The last lines show the results. On a violation the command prints the
// seed, keeps the data directory and exits with status 1.
//
// With --disk the data is on a small in-memory file system that is repeatedly filled for a moment.
// The broker must lose nothing, keep running and resume by itself. This needs Linux, and root or
// unprivileged user namespaces.
//
// The seed fixes batches, pauses and kill points, but not process scheduling, so it makes a
// violation likely to recur, not certain.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	kills      int
	duration   time.Duration
	producers  int
	topics     int
	partitions int
	churn      int
	rate       int
	disk       int // MiB
	seed       uint64
	data       string
	binary     string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("crash", flag.ContinueOnError)
	flags.IntVar(&cfg.kills, "kills", 20, "number of kills, at least 1")
	flags.DurationVar(&cfg.duration, "duration", 0, "spread the kills over this time (default: back to back)")
	flags.IntVar(&cfg.producers, "producers", 4, "concurrent producers, 1 to 64")
	flags.IntVar(&cfg.topics, "topics", 2, "topics, 1 to 64")
	flags.IntVar(&cfg.partitions, "partitions", 3, "partitions per topic, 1 to 64")
	flags.IntVar(&cfg.churn, "churn", 2, "additional topics that are repeatedly created, written and deleted, 0 to 64")
	flags.IntVar(&cfg.rate, "rate", 4000, "total batches per second, sent in bursts; 0: no limit")
	flags.IntVar(&cfg.disk, "disk", 0, "put the data on an in-memory disk of this many MiB, at least 32, and fill it repeatedly")
	flags.Uint64Var(&cfg.seed, "seed", 0, "random seed (default: generated and printed)")
	flags.StringVar(&cfg.data, "data", "", "data directory, which must not exist (default: temporary, removed on success)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	for name, n := range map[string]int{"producers": cfg.producers, "topics": cfg.topics, "partitions": cfg.partitions} {
		if n < 1 || n > 64 {
			return cfg, fmt.Errorf("--%s %d is outside 1 to 64", name, n)
		}
	}
	if cfg.churn < 0 || cfg.churn > 64 {
		return cfg, fmt.Errorf("--churn %d is outside 0 to 64", cfg.churn)
	}
	if cfg.disk != 0 && (cfg.disk < 32 || cfg.data != "") {
		return cfg, errors.New("--disk must be at least 32 and cannot be combined with --data")
	}
	if cfg.kills < 1 || cfg.rate < 0 || cfg.duration < 0 {
		return cfg, fmt.Errorf("--kills must be at least 1, --rate and --duration at least 0")
	}
	if cfg.seed == 0 {
		cfg.seed = uint64(time.Now().UnixNano())
	}
	return cfg, nil
}

func main() {
	runner.Main("crash", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		if cfg.disk > 0 {
			if inner, err := mountPrivateDisk(ctx, cfg); !inner {
				return err
			}
		}
		return runner.Failed(cfg.seed, run(ctx, cfg, out))
	})
}
