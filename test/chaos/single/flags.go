package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	fault     string
	duration  time.Duration
	producers int
	diskMiB   int
	dir       string // on a small file system

	kills      int
	topics     int
	partitions int
	churn      int
	rate       int

	clients   []string
	records   int
	faultRate float64

	rounds int
	hold   time.Duration
}

// commonFlags apply to every fault.
var commonFlags = []string{"fault", "seed", "binary", "data"}

const (
	defaultDiskMiB = 64
	// maxFaultRate keeps the sum of the proxy's rates well below 1.
	maxFaultRate = 5
)

func (cfg *config) define(f *flag.FlagSet) {
	runner.OneOf(f, &cfg.fault, "fault", "kill", slices.Sorted(maps.Keys(faultKinds)), "kind of fault")

	runner.AtLeast(f, &cfg.duration, "duration", 0, 0, "kill, network: spread the kills, or repeat rounds, over this time")
	runner.Between(f, &cfg.producers, "producers", 4, 1, 64, "kill, full-disk: raw producers")
	runner.Between(f, &cfg.diskMiB, "disk", 0, 32, maxDiskBytes>>20, "kill, full-disk: MiB of a tmpfs to fill, for full-disk by default 64")
	f.StringVar(&cfg.dir, "dir", "", "kill, full-disk: fill the small file system of this directory instead of a tmpfs")

	runner.AtLeast(f, &cfg.kills, "kills", 20, 1, "kill: number of kills")
	runner.Between(f, &cfg.topics, "topics", 2, 1, 64, "kill: topics")
	runner.Between(f, &cfg.partitions, "partitions", 3, 1, 64, "kill: partitions per topic")
	runner.Between(f, &cfg.churn, "churn", 2, 0, 64, "kill: further topics that are repeatedly created and deleted")
	runner.AtLeast(f, &cfg.rate, "rate", 4000, 0, "kill: total batches per second, sent in bursts; 0: no limit")

	runner.SomeOf(f, &cfg.clients, "clients", []string{clients.Franz, "sarama", "kcat"}, append([]string{clients.Franz}, clients.Children...), "network: clients, which may repeat")
	runner.AtLeast(f, &cfg.records, "records", 20_000, 1, "network: records per client and round")
	runner.Between(f, &cfg.faultRate, "fault-rate", 1, 0, maxFaultRate, "network: multiplier for the default fault rates")

	runner.AtLeast(f, &cfg.rounds, "rounds", 6, 1, "full-disk: number of times to fill the disk")
	runner.AtLeast(f, &cfg.hold, "hold", 1500*time.Millisecond, 0, "full-disk: time that the disk stays full in each round")
}

func parseFlags(r *chaos.Run, args []string) (cfg config, err error) {
	flags := r.Flags()
	cfg.define(flags)
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}

	flags.Visit(func(f *flag.Flag) {
		if !slices.Contains(commonFlags, f.Name) && !slices.Contains(faultKinds[cfg.fault].flags, f.Name) {
			err = fmt.Errorf("--%s does not apply to --fault %s", f.Name, cfg.fault)
		}
	})
	if cfg.diskMiB != 0 && cfg.dir != "" {
		err = errors.New("--disk cannot be combined with --dir")
	}

	if cfg.fault == "full-disk" && cfg.dir == "" {
		cfg.diskMiB = cmp.Or(cfg.diskMiB, defaultDiskMiB)
	}
	if cfg.diskMiB > 0 && os.Getenv(mountPointVariable) == "" {
		r.Reexec = runInNamespace
	}
	return cfg, err
}
