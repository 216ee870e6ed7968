// Command lifecycle takes a cluster through the operations of its life, under load and with the
// command line, as docs/operate.md describes them.
//
//	go run ./test/chaos/lifecycle
//
// The steps run in this order, and each fails unless it had its effect:
//
//	upgrade       roll three nodes of the last release to this build
//	rollback      roll them back to the release, and then forward again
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
// In a run with an upgrade, three more producers race with the same idempotency keys to different
// partitions of a topic with dedup.scope=topic, and send earlier keys again. Each key must be stored
// exactly once.
//
// The report has franz-go's produce latency for each step, for a baseline without any operation,
// and for the records that were sent while a node reported a moving partition. --preload and
// --catchup-rate set how long the moves take. With --check-timing, their p99 must be at most twice
// the baseline's.
package main

import (
	"errors"
	"slices"
	"time"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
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
}

func (cfg config) has(step string) bool { return slices.Contains(cfg.steps, step) }

func parseFlags(r *chaos.Run, args []string) (cfg config, err error) {
	var all []string
	for _, s := range steps {
		all = append(all, s.name)
	}
	flags := r.Flags()
	runner.SomeOf(flags, &cfg.steps, "steps", all, all, "steps to take; without upgrade, this build creates the cluster")
	runner.Between(flags, &cfg.rate, "rate", 200, 1, 10_000, "records per second of each producer")
	runner.AtLeast(flags, &cfg.preloadMiB, "preload", 32, 16, "MiB before the first step, with which each partition needs a sealed segment")
	runner.AtLeast(flags, &cfg.catchUpMiB, "catchup-rate", 4, 1, "replica.catchup.rate, in MiB per second")
	runner.AtLeast(flags, &cfg.baseline, "baseline", 15*time.Second, time.Millisecond, "time to measure the latency without any operation")
	flags.BoolVar(&cfg.checkTiming, "check-timing", false, "fail if produce p99 more than doubles during moves (default: only report it)")
	flags.BoolVar(&cfg.kcat, "kcat", true, "also produce with kcat, which must be installed")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}

	moves := slices.ContainsFunc(steps, func(s step) bool { return s.moves && cfg.has(s.name) })
	switch {
	case (cfg.has("rollback") || cfg.has("finalize")) && !cfg.has("upgrade"):
		return cfg, errors.New("--steps: rollback and finalize need upgrade")
	case cfg.has("decommission") && !cfg.has("grow"):
		return cfg, errors.New("--steps: decommission needs grow")
	case cfg.checkTiming && !moves:
		return cfg, errors.New("--check-timing needs a step that moves replicas: replace or grow")
	}
	return cfg, nil
}

func main() { chaos.Main("lifecycle", parseFlags, run) }
