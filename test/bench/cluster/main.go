// Command cluster benchmarks three nodes on this machine. It compares the cluster with the raw
// disk, and the cluster with one dead or frozen node with the healthy one.
//
//	go run ./test/bench/cluster
//	go run ./test/bench/cluster --duration 10s --rounds 5 --partitions 64 --batch 65536
//	go run ./test/bench/cluster --follower
//	go run ./test/bench/cluster --idle
//
// The nodes run on loopback ports. Several producers of package bench (acks=all, idempotent,
// uncompressed) write batches of 16 KiB to partitions with three replicas. Each round measures the
// raw disk, the healthy cluster and the degraded cluster twice: first with one node killed, then
// with it frozen by SIGSTOP. The node changes with each round. Before each measurement all leaders
// are live and known to the producers; for the healthy cluster, all replicas are also in sync and
// the preferred ones lead. This is the steady state; test/chaos/cluster measures failover time.
//
// The raw disk is measured with three files on the same file system. Each append has the size of a
// batch and is followed by fdatasync. There are two modes:
//
//	independent  each file has its own goroutine, which never waits for the others
//	quorum       all files get the same block, and the next starts when two have synced it
//
// Producer throughput counts acknowledged record values. Three replicas write each value, so the
// "total" is three times as much, and that is compared with the sum of the three files. The cluster
// syncs all batches in flight together, whereas the raw files sync every block. That is the point
// of the comparison, and why the report shows the numbers of partitions and producers. The
// producers share the CPUs with the nodes, and their CPU usage is reported too.
//
// Latency, from a record's due time to its acknowledgment, is then measured in each state at a
// fixed rate. "sent late" is the part of it behind schedule. If that is a large part, the machine
// was too busy for the results to be meaningful.
//
// Results are medians over the rounds, and each ratio is the median of the ratios of adjacent
// measurements. The status is 0 only if the limits hold: total versus independent raw throughput
// (--raw), degraded versus healthy throughput (--without), and degraded versus healthy p99 latency
// (--p99). Run it on an idle machine. It needs Linux, about a minute per round, and temporarily 2
// GiB of disk per 10 s of load.
//
// With --follower it instead measures how one struggling follower affects the producers of one
// partition at half their peak throughput (follower.go). That also needs strace and takes about
// five minutes.
//
// With --idle it instead creates 10,000 partitions and writes nothing (idle.go). It measures the
// time to create them, their CPU and memory usage over a minute, and the time until all have a
// leader again after a node is killed. That takes about four minutes.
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
	duration   time.Duration
	rounds     int
	partitions int
	producers  int
	batch      int
	record     int
	rate       int
	limits     limits
	follower   followerConfig
	idle       bool
	dir        string
	binary     string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("bench/cluster", flag.ContinueOnError)
	flags.DurationVar(&cfg.duration, "duration", 5*time.Second, "length of each measurement, at least 100ms")
	flags.IntVar(&cfg.rounds, "rounds", 3, "rounds, 1 to 100")
	flags.IntVar(&cfg.partitions, "partitions", 8, "partitions, each with three replicas, 1 to 10000")
	flags.IntVar(&cfg.producers, "producers", 4, "concurrent producers, 1 to 64")
	flags.IntVar(&cfg.batch, "batch", 16<<10, "maximum batch size and raw block size in bytes, 1024 to 1048576")
	flags.IntVar(&cfg.record, "record", 1000, "record value size in bytes, at most half of --batch")
	flags.IntVar(&cfg.rate, "rate", 1000, "records per second for the latency measurement, 1 to 100000")
	flags.Float64Var(&cfg.limits.raw, "raw", 0.6, "minimum ratio of total to raw disk throughput; 0: no limit")
	flags.Float64Var(&cfg.limits.without, "without", 0.9, "minimum ratio of degraded to healthy throughput; 0: no limit")
	flags.Float64Var(&cfg.limits.p99, "p99", 2, "maximum ratio of degraded to healthy p99 latency; 0: no limit")
	flags.BoolVar(&cfg.follower.on, "follower", false, "measure one partition while a follower is frozen, slow, and far behind")
	flags.DurationVar(&cfg.follower.frozen, "frozen", time.Minute, "with --follower: time that the follower is frozen")
	flags.DurationVar(&cfg.follower.sync, "sync", 8*time.Second, "with --follower: duration of each fdatasync (of at most 8 MiB) on the slow disk")
	flags.IntVar(&cfg.follower.behind, "behind", 2048, "with --follower: lag in MiB when the follower returns, 1 to 1048576")
	flags.Float64Var(&cfg.follower.least, "catch-up", 0.5, "with --follower: minimum ratio of the worst second's throughput to the healthy one; 0: no limit")
	flags.BoolVar(&cfg.idle, "idle", false, "measure idle partitions; the defaults are then --partitions 10000 and --duration 1m")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory (default: the temporary directory)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.idle {
		given := map[string]bool{}
		flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
		if !given["partitions"] {
			cfg.partitions = idlePartitions
		}
		if !given["duration"] {
			cfg.duration = time.Minute
		}
	}
	for _, n := range []struct {
		name              string
		value, least, max int
	}{
		{"rounds", cfg.rounds, 1, 100}, {"partitions", cfg.partitions, 1, 10_000}, {"producers", cfg.producers, 1, 64},
		{"batch", cfg.batch, 1 << 10, 1 << 20}, {"record", cfg.record, 1, cfg.batch / 2}, {"rate", cfg.rate, 1, 100_000},
		{"behind", cfg.follower.behind, 1, 1 << 20},
	} {
		if n.value < n.least || n.value > n.max {
			return cfg, fmt.Errorf("--%s %d is outside %d to %d", n.name, n.value, n.least, n.max)
		}
	}
	if b := cfg.limits; cfg.duration < 100*time.Millisecond || b.raw < 0 || b.without < 0 || b.p99 < 0 {
		return cfg, fmt.Errorf("--duration must be at least 100ms, and --raw, --without and --p99 at least 0")
	}
	if f := cfg.follower; f.frozen <= 0 || f.sync < time.Millisecond || f.least < 0 {
		return cfg, fmt.Errorf("--frozen must be above 0, --sync at least 1ms, and --catch-up at least 0")
	}
	if cfg.follower.on {
		cfg.rounds, cfg.partitions = 1, 1
	}
	return cfg, nil
}

func main() {
	runner.Main("bench/cluster", parseFlags, func(ctx context.Context, cfg config, out io.Writer) error { return run(ctx, cfg, out) })
}
