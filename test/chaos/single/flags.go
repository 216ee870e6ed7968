package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	fault     string
	seed      uint64
	binary    string
	data      string
	duration  time.Duration
	producers int
	diskMiB   int
	dir       string // on a small file system; main sets it for diskMiB

	kills      int
	topics     int
	partitions int
	churn      int
	rate       int

	clients   []string
	records   int64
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

func (cfg *config) flagSet() *flag.FlagSet {
	f := flag.NewFlagSet("single", flag.ContinueOnError)
	f.StringVar(&cfg.fault, "fault", "kill", "kill, network or full-disk")
	f.Uint64Var(&cfg.seed, "seed", 0, "random seed (default: generated and printed)")
	f.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	f.StringVar(&cfg.data, "data", "", "data directory, which must not exist (default: temporary)")

	f.DurationVar(&cfg.duration, "duration", 0, "kill, network: spread the kills, or repeat rounds, over this time")
	f.IntVar(&cfg.producers, "producers", 4, "kill, full-disk: raw producers, 1 to 64")
	f.IntVar(&cfg.diskMiB, "disk", 0, "kill, full-disk: fill a tmpfs of 32 to 4096 MiB (default for full-disk: 64)")
	f.StringVar(&cfg.dir, "dir", "", "kill, full-disk: fill the small file system of this directory instead of a tmpfs")

	f.IntVar(&cfg.kills, "kills", 20, "kill: number of kills")
	f.IntVar(&cfg.topics, "topics", 2, "kill: topics, 1 to 64")
	f.IntVar(&cfg.partitions, "partitions", 3, "kill: partitions per topic, 1 to 64")
	f.IntVar(&cfg.churn, "churn", 2, "kill: further topics that are repeatedly created and deleted, 0 to 64")
	f.IntVar(&cfg.rate, "rate", 4000, "kill: total batches per second, sent in bursts; 0: no limit")

	f.String("clients", "franz-go,sarama,kcat", "network: clients, which may include java and may repeat")
	f.Int64Var(&cfg.records, "records", 20_000, "network: records per client and round")
	f.Float64Var(&cfg.faultRate, "fault-rate", 1, "network: multiplier for the default fault rates, 0 to 5")

	f.IntVar(&cfg.rounds, "rounds", 6, "full-disk: number of times to fill the disk")
	f.DurationVar(&cfg.hold, "hold", 1500*time.Millisecond, "full-disk: time that the disk stays full in each round")
	return f
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := cfg.flagSet()
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}

	kind, ok := faultKinds[cfg.fault]
	if !ok {
		return cfg, fmt.Errorf("--fault: unknown fault %q", cfg.fault)
	}
	var misplaced error
	flags.Visit(func(f *flag.Flag) {
		if !slices.Contains(commonFlags, f.Name) && !slices.Contains(kind.flags, f.Name) {
			misplaced = fmt.Errorf("--%s does not apply to --fault %s", f.Name, cfg.fault)
		}
	})

	cfg.clients = strings.Split(flags.Lookup("clients").Value.String(), ",")
	if cfg.seed == 0 {
		cfg.seed = uint64(time.Now().UnixNano())
	}
	if cfg.fault == "full-disk" && cfg.dir == "" {
		cfg.diskMiB = cmp.Or(cfg.diskMiB, defaultDiskMiB)
	}
	return cfg, cmp.Or(misplaced, cfg.check())
}

func (cfg *config) check() error {
	for _, name := range cfg.clients {
		if clients[name] == nil {
			return fmt.Errorf("--clients: unknown client %q", name)
		}
	}

	switch {
	case cfg.kills < 1 || cfg.records < 1 || cfg.rounds < 1:
		return errors.New("--kills, --records and --rounds must be at least 1")
	case cfg.rate < 0 || cfg.duration < 0 || cfg.hold < 0:
		return errors.New("--rate, --duration and --hold must not be negative")
	case cfg.diskMiB != 0 && cfg.dir != "":
		return errors.New("--disk cannot be combined with --dir")
	case cfg.data != "" && (cfg.diskMiB != 0 || cfg.dir != ""):
		return errors.New("--data cannot be combined with a small disk")
	}

	return cmp.Or(
		inRange("producers", cfg.producers, 1, 64),
		inRange("topics", cfg.topics, 1, 64),
		inRange("partitions", cfg.partitions, 1, 64),
		inRange("churn", cfg.churn, 0, 64),
		inRange("disk", cmp.Or(cfg.diskMiB, defaultDiskMiB), 32, maxDiskBytes>>20),
		inRange("fault-rate", cfg.faultRate, 0, maxFaultRate),
	)
}

func inRange[T int | float64](name string, value, low, high T) error {
	if value >= low && value <= high { // false for NaN
		return nil
	}
	return fmt.Errorf("--%s %v is outside %v to %v", name, value, low, high)
}
