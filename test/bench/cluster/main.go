// Command pace measures how fast three nodes on this machine are: against the bare disk, and with one of them dead or frozen
// against all three.
//
//	go run ./test/bench/cluster
//	go run ./test/bench/cluster --duration 10s --rounds 5 --partitions 64 --batch 65536
//	go run ./test/bench/cluster --follower
//
// It starts three nodes on loopback ports, and several franz-go producers (acks=all, idempotent, without compression) write to
// partitions with three replicas, in batches of 16 KiB. Each round measures twice: the bare disk, then the cluster when it is
// whole, then with one node killed (the first time) or frozen with SIGSTOP (the second time); the node is another one in each
// round. Before each measure all partitions are led by nodes that live, and the producers know by whom; before those of the whole
// cluster all replicas have caught up and the preferred ones lead. So what is measured is the steady state; how long a change of
// leader takes is what test/chaos/cluster measures.
//
// The bare disk is measured in two ways, in three files of the same file system, by blocks of a batch's size, each appended by
// write and synced by fdatasync before the next one of its file:
//
//	alone     each file is written by a goroutine of its own, which waits for nobody
//	together  all three get the same block, and the next one begins when two of them have it: one quorum write at a time
//
// The producers' throughput is that of the records' values that were acknowledged. Each is written by three replicas, so the
// cluster writes three times as much, and that "total" is what is held against the sum of the three files. The cluster syncs
// many batches at once, those of all producers that are on their way; the bare files sync each block: that is the point of
// the comparison, and the reason why the number of partitions and producers stands beside it. The producers run on the same
// processors as the three nodes, and what they use is printed too.
//
// Then, in each state, records are produced at a fixed rate, whatever is answered, and the time from the sending of each to its
// acknowledgement is taken. "sent late" is how much later than due they were sent: about 1 ms is the timers' own, and where it
// is more, the machine was too busy with other work for the figures to mean anything.
//
// All figures are medians of the rounds, and each ratio is the median of those of figures that were measured one after the
// other. The status is 0 only when the bounds hold: total against the files alone (--raw), the throughput without a node
// against the whole cluster (--without), and the 99th percentile of the latency without a node against that of the whole
// cluster (--p99). On a machine that does other work meanwhile they mean little. It needs Linux,
// about a minute for each round, and 2 GiB of disk for each 10 s of load, which it gives back.
//
// With --follower it measures something else: what one follower in trouble costs the producers of one partition, at half of their
// peak. See follower.go. That needs strace too, and takes about five minutes.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/oncemq/oncemq/test/internal/runner"
)

// config is what the flags say.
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
	dir        string
	binary     string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("bench/cluster", flag.ContinueOnError)
	flags.DurationVar(&cfg.duration, "duration", 5*time.Second, "of each single measure, at least 100ms")
	flags.IntVar(&cfg.rounds, "rounds", 3, "rounds, 1 to 100")
	flags.IntVar(&cfg.partitions, "partitions", 8, "partitions, each with three replicas, 1 to 1000")
	flags.IntVar(&cfg.producers, "producers", 4, "producers at the same time, 1 to 64")
	flags.IntVar(&cfg.batch, "batch", 16<<10, "the largest batch, and the block of the bare files, in bytes, 1024 to 1048576")
	flags.IntVar(&cfg.record, "record", 1000, "bytes of a record's value, at most half of a batch")
	flags.IntVar(&cfg.rate, "rate", 1000, "records a second for the latency, 1 to 100000")
	flags.Float64Var(&cfg.limits.raw, "raw", 0.6, "the least total throughput, as a part of that of the bare files; 0: not judged")
	flags.Float64Var(&cfg.limits.without, "without", 0.9, "the least throughput without a node, as a part of that of the whole cluster; 0: not judged")
	flags.Float64Var(&cfg.limits.p99, "p99", 2, "the largest p99 of the latency without a node, as a multiple of that of the whole cluster; 0: not judged")
	flags.BoolVar(&cfg.follower.on, "follower", false, "measure one partition, once, while a follower is frozen, slow, and far behind")
	flags.DurationVar(&cfg.follower.frozen, "frozen", time.Minute, "with --follower: how long it is frozen")
	flags.DurationVar(&cfg.follower.sync, "sync", 8*time.Second, "with --follower: how long each fdatasync of its slow disk takes, for 8 MiB at most")
	flags.IntVar(&cfg.follower.behind, "behind", 2048, "with --follower: how many MiB it is behind when it comes back, 1 to 1048576")
	flags.Float64Var(&cfg.follower.least, "catch-up", 0.5, "with --follower: the least throughput of a second, as a part of the healthy one; 0: not judged")
	flags.StringVar(&cfg.dir, "dir", "", "write into a new directory in this one (default: that for temporary files)")
	flags.StringVar(&cfg.binary, "binary", "", "run this binary (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	for _, n := range []struct {
		name              string
		value, least, max int
	}{
		{"rounds", cfg.rounds, 1, 100}, {"partitions", cfg.partitions, 1, 1000}, {"producers", cfg.producers, 1, 64},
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
