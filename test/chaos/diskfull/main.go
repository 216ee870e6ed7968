// Command diskfull checks that a full disk causes no loss, no duplicates and no failed fetches, and
// that writes resume without a restart once space is freed.
//
//	go run ./test/chaos/diskfull
//
// It mounts a small tmpfs in new user and mount namespaces, which needs Linux with unprivileged
// namespaces allowed, and runs a broker on it. The load comes from franz-go and from raw idempotent
// producers, which resend rejected and unacknowledged batches byte for byte. Each round fills and
// frees the file system in one of three ways:
//
//	records  the producers fill it; consumed records are deleted (DeleteRecords)
//	topic    a second topic takes up to half and the producers the rest; that topic is deleted
//	ballast  an unrelated file takes all remaining space under load; the file is removed
//
// While the disk is full, a new batch must get KAFKA_STORAGE_ERROR (56), or REQUEST_TIMED_OUT (7)
// if it was accepted just before. A retry of a stored batch must get its offset, and all stored
// data must be readable. In every second round the broker is killed with SIGKILL and restarted.
// Once there is space, each producer continues with its rejected batch. At the end
// internal/tools/verify/history checks what a tailing consumer saw and what remains after one more
// restart. The test also fails if no batch was rejected or the file system cannot be mounted.
//
// A tmpfs has no disk, so loss of the page cache is not tested.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	sizeMiB   int
	dir       string
	rounds    int
	producers int
	hold      time.Duration
	seed      uint64
	binary    string
	mounted   bool
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("diskfull", flag.ContinueOnError)
	flags.IntVar(&cfg.sizeMiB, "size", 64, "size of the file system in MiB, 32 to 4096")
	flags.StringVar(&cfg.dir, "dir", "", "use this directory, which must be on its own small file system (default: mount a tmpfs)")
	flags.IntVar(&cfg.rounds, "rounds", 6, "number of times to fill the disk, at least 1")
	flags.IntVar(&cfg.producers, "producers", 4, "raw producers in addition to franz-go, 1 to 64")
	flags.DurationVar(&cfg.hold, "hold", 1500*time.Millisecond, "time that the disk stays full in each round")
	flags.Uint64Var(&cfg.seed, "seed", 0, "random seed (default: generated and printed)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	flags.BoolVar(&cfg.mounted, "in-namespace", false, "internal: set when the command re-executes itself")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.sizeMiB < 32 || cfg.sizeMiB > 4096 || cfg.producers < 1 || cfg.producers > 64 {
		return cfg, fmt.Errorf("--size must be 32 to 4096, --producers 1 to 64")
	}
	if cfg.rounds < 1 || cfg.hold < 0 {
		return cfg, fmt.Errorf("--rounds must be at least 1, --hold at least 0")
	}
	if cfg.seed == 0 {
		cfg.seed = uint64(time.Now().UnixNano())
	}
	return cfg, nil
}

func main() {
	runner.Main("diskfull", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error {
		if cfg.dir == "" && !cfg.mounted {
			return runMounted(ctx, cfg)
		}
		return runner.Failed(cfg.seed, run(ctx, cfg, out))
	})
}
