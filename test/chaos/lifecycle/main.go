// Command lifecycle takes a cluster through the operations of its life, under load and with the
// command line, as docs/operate.md describes them.
//
//	go run ./test/chaos/lifecycle
//
// The steps run in this order, and each fails unless it had its effect:
//
//	upgrade       roll three nodes of the release --from through each later one to this build
//	finalize      raise the cluster version
//	replace       SIGKILL each node in turn, empty its disk, start it and wait only for /readyz
//	grow          join two nodes, and wait until they hold their part of the replicas
//	decommission  remove nodes 1 and 2 at once, which are voters of the metadata group
//	corrupt       flip a bit in each copy of a segment, in different batches, for the scrubber
//	backup        take a backup, finalize and set quotas, add to the backup, and restore it
//
// Idempotent franz-go and kcat (librdkafka) producers write to one topic throughout, and two
// consumer groups read it. One member of each group is replaced after every step. No client may get
// a fatal error, and no group may skip a record or resume below its last commit. At the end the
// logs are read back and checked with internal/tools/verify/history, and each data directory must pass
// check-data.
//
// In an upgrade from 0.3.0 or later, three more producers race with the same idempotency keys to
// different partitions of a topic with dedup.scope=topic, and send earlier keys again. Each key must
// be stored exactly once.
//
// The report has franz-go's produce latency for each step, for a baseline without any operation,
// and for the records that were sent while a node reported a moving partition. --preload and
// --catchup-rate set how long the moves take. With --check-timing, their p99 must be at most twice
// the baseline's.
//
// On a failure the command keeps the data directories and logs, and exits with status 1.
package main

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	steps       []string
	rate        int
	preloadMiB  int
	catchUpMiB  int
	baseline    time.Duration
	checkTiming bool
	kcat        bool
	binary      string
	from        release
}

// release is a release that the step upgrade can start from.
type release struct {
	commits        []string // of this release and of each later one
	clusterVersion int16    // of a cluster that it creates
}

var commits = []string{
	brokerproc.FirstRelease, brokerproc.SecondRelease, brokerproc.ThirdRelease, brokerproc.FourthRelease, brokerproc.FifthRelease,
}

var releases = map[string]release{
	"0.1.0": {commits, 1},
	"0.2.0": {commits[1:], 2},
	"0.3.0": {commits[2:], 3},
	"0.4.0": {commits[3:], 4},
	"0.5.0": {commits[4:], 5},
}

func (cfg config) has(step string) bool { return slices.Contains(cfg.steps, step) }

func parseFlags(args []string) (config, error) {
	var cfg config
	var all []string
	for _, s := range steps {
		all = append(all, s.name)
	}
	flags := flag.NewFlagSet("lifecycle", flag.ContinueOnError)
	list := flags.String("steps", strings.Join(all, ","), "comma-separated steps; without upgrade, this build creates the cluster")
	flags.IntVar(&cfg.rate, "rate", 200, "records per second of each producer, 1 to 10000")
	flags.IntVar(&cfg.preloadMiB, "preload", 32, "MiB that the topic holds before the first step, at least 16")
	flags.IntVar(&cfg.catchUpMiB, "catchup-rate", 4, "replica.catchup.rate, in MiB per second")
	flags.DurationVar(&cfg.baseline, "baseline", 15*time.Second, "time to measure the latency without any operation")
	flags.BoolVar(&cfg.checkTiming, "check-timing", false, "fail if produce p99 more than doubles during moves (default: only report it)")
	flags.BoolVar(&cfg.kcat, "kcat", true, "also produce with kcat, which must be installed")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build it)")
	from := flags.String("from", "0.1.0", "release to upgrade from: 0.1.0, 0.2.0, 0.3.0, 0.4.0 or 0.5.0")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	cfg.steps, cfg.from = strings.Split(*list, ","), releases[*from]
	for _, name := range cfg.steps {
		if !slices.Contains(all, name) {
			return cfg, fmt.Errorf("--steps: %q is not one of %s", name, strings.Join(all, ", "))
		}
	}
	moves := slices.ContainsFunc(steps, func(s step) bool { return s.moves && cfg.has(s.name) })
	switch {
	case cfg.from.commits == nil:
		return cfg, fmt.Errorf("--from: %q is not a release", *from)
	case cfg.has("finalize") && !cfg.has("upgrade"):
		return cfg, errors.New("--steps: finalize needs upgrade")
	case cfg.has("upgrade") && cfg.from.clusterVersion == 1 && !cfg.has("finalize") && (moves || cfg.has("backup")):
		return cfg, errors.New("--steps: after upgrade, all steps but corrupt need finalize")
	case cfg.has("decommission") && !cfg.has("grow"):
		return cfg, errors.New("--steps: decommission needs grow")
	case cfg.checkTiming && !moves:
		return cfg, errors.New("--check-timing needs a step that moves replicas: replace or grow")
	case cfg.rate < 1 || cfg.rate > 10000:
		return cfg, fmt.Errorf("--rate %d is outside 1 to 10000", cfg.rate)
	case cfg.preloadMiB < 16:
		return cfg, errors.New("--preload must be at least 16, so that each partition has a sealed segment")
	case cfg.catchUpMiB < 1 || cfg.baseline <= 0:
		return cfg, errors.New("--catchup-rate and --baseline must be positive")
	}
	return cfg, nil
}

func main() { runner.Main("lifecycle", parseFlags, run) }
