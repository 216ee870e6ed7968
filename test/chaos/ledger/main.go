// Command ledger tests the whole path of a payment, from the shop's database to the ledger and the
// payment provider. It runs the application of examples/ledger, two outbox relays, two PostgreSQL
// servers, a cluster of three nodes, a standby of three nodes, and the copier.
//
//	go run ./test/chaos/ledger --duration 30m --losses 5
//	go run ./test/chaos/ledger --without resend
//
// It kills and pauses all of them. It also loses the first site with uncopied payments and a
// queue's backlog, fails over, and goes back, with the commands of docs/standby.md. At the end, the
// topic, the ledger and the provider must each have every committed payment once, and nothing else.
//
// --without removes one safeguard, and runs only the loss of the site. Such a run succeeds only if
// the checker finds exactly the violations that the safeguard prevents.
//
// The test needs PostgreSQL and Python, and must run in the repository's root. The seed repeats the
// order of each component's faults, but neither their timing nor the payments.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/runner"
)

func main() { runner.Main("ledger", parseFlags, run) }

// config holds the flags.
type config struct {
	duration time.Duration
	losses   int
	seed     uint64
	without  string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("ledger", flag.ContinueOnError)
	flags.DurationVar(&cfg.duration, "duration", 40*time.Second, "minimum time with faults; the runbook's steps add to it")
	flags.IntVar(&cfg.losses, "losses", 1, "how often the first site is lost and returns")
	flags.Uint64Var(&cfg.seed, "seed", uint64(rand.Uint32()), "random seed of the faults")
	flags.StringVar(&cfg.without, "without", "", "remove a safeguard and require its violations: resend, keys or constraint")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}

	if cfg.duration <= 0 || cfg.losses < 1 {
		return cfg, errors.New("--duration and --losses must be positive")
	}
	if _, known := removals[cfg.without]; !known && cfg.without != "" {
		return cfg, fmt.Errorf("invalid value %q for --without: must be resend, keys or constraint", cfg.without)
	}
	return cfg, nil
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	brokerproc.ClearEnv()
	dir, err := os.MkdirTemp("", "oncemq-ledger-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	fmt.Fprintf(out, "seed %d\n", cfg.seed)

	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	w := &world{config: cfg, dir: dir, out: out, abort: abort, started: time.Now()}

	err = w.play(ctx)
	if cause := context.Cause(ctx); cause != nil {
		err = cause // any other error is only its effect
	}
	if err = errors.Join(err, w.close()); err != nil {
		return runner.Failed(cfg.seed, fmt.Errorf("%w\nthe logs, the nodes' data and the books are kept in %s", err, dir))
	}
	return os.RemoveAll(dir)
}
