// Command startup measures the time from a broker's start until it is ready, with a lot of producer
// state and with a long log.
//
//	go run ./test/bench/startup
//	go run ./test/bench/startup --producers 100000 --log-mib 1024
//
// It fills one data directory with producers and another with records, and repeatedly starts a
// broker on each: after SIGTERM, and after SIGKILL under load. Each result is the median startup
// time, with the maximum in parentheses. It is compared with the target and with a raw read, in
// which one goroutine reads and checksums (CRC-32C) what startup needs: each Raft group's newest
// snapshot and the segments from there on. Recently written data is in the page cache; --cold
// evicts it before each start and each raw read. With the defaults a run takes several minutes and
// temporarily needs 11 GiB of disk.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// Startup targets: for one million producers, and for 10 GiB of log after a clean stop and after
// SIGKILL.
const (
	producersTarget = 3 * time.Second
	cleanTarget     = time.Second
	killedTarget    = 2 * time.Second
)

// config holds the flags.
type config struct {
	producers          int
	producerPartitions int
	batches            int
	logMiB             int
	logPartitions      int
	repeat             int
	cold               bool
	dir                string
	binary             string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("bench/startup", flag.ContinueOnError)
	flags.IntVar(&cfg.producers, "producers", 1_000_000, "producers in the broker's state; 0: skip this part")
	flags.IntVar(&cfg.producerPartitions, "producer-partitions", 16, "partitions to spread them over, 1 to 1000")
	flags.IntVar(&cfg.batches, "batches", 5, "batches per producer, 1 to 5")
	flags.IntVar(&cfg.logMiB, "log-mib", 10*1024, "log size in MiB; 0: skip this part")
	flags.IntVar(&cfg.logPartitions, "log-partitions", 4, "partitions to spread them over, 1 to 1000")
	flags.IntVar(&cfg.repeat, "repeat", 5, "starts per result, at least 1")
	flags.BoolVar(&cfg.cold, "cold", false, "evict the files from the page cache before they are read")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory (default: the temporary directory)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	for name, n := range map[string]int{"producer-partitions": cfg.producerPartitions, "log-partitions": cfg.logPartitions} {
		if n < 1 || n > 1000 {
			return cfg, fmt.Errorf("--%s %d is outside 1 to 1000", name, n)
		}
	}
	if cfg.batches < 1 || cfg.batches > 5 {
		return cfg, fmt.Errorf("--batches %d is outside 1 to 5", cfg.batches)
	}
	if cfg.producers < 0 || cfg.logMiB < 0 || cfg.repeat < 1 {
		return cfg, errors.New("--producers and --log-mib must be at least 0, --repeat at least 1")
	}
	return cfg, nil
}

func main() { runner.Main("bench/startup", parseFlags, run) }

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp(cfg.dir, "oncemq-bench-startup-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if cfg.binary, err = runner.Binary(ctx, cfg.binary, dir); err != nil {
		return err
	}
	if cfg.producers > 0 {
		n := &node{cfg: cfg, out: out, data: filepath.Join(dir, "producers"), set: []string{
			fmt.Sprintf("producer.id.max.per.partition=%d", max(100_000, cfg.producers)),
			fmt.Sprintf("producer.id.max.per.node=%d", max(2_000_000, cfg.producers)),
		}}
		if err := n.producers(ctx); err != nil {
			return err
		}
	}
	if cfg.logMiB > 0 {
		n := &node{cfg: cfg, out: out, data: filepath.Join(dir, "log")}
		if err := n.log(ctx); err != nil {
			return err
		}
	}
	return nil
}

// node is a data directory and its broker.
type node struct {
	cfg    config
	out    io.Writer
	data   string
	set    []string
	topic  rawclient.Topic
	broker *brokerproc.Broker
	took   time.Duration // the latest startup time
}

// producers fills the directory with producer state and measures startup.
func (n *node) producers(ctx context.Context) error {
	start := time.Now()
	if err := n.start(ctx); err != nil {
		return err
	}
	err := n.fillProducers(ctx)
	if err = errors.Join(err, n.stop(ctx)); err != nil {
		return err
	}
	fmt.Fprintf(n.out, "%d producers with %d batches each on %d partitions, filled in %.0f s\n",
		n.cfg.producers, n.cfg.batches, n.cfg.producerPartitions, time.Since(start).Seconds())
	return n.measure(ctx, "after a clean stop", producersTarget, n.stop)
}

// log fills the directory with records and measures startup.
func (n *node) log(ctx context.Context) error {
	start := time.Now()
	if err := n.start(ctx); err != nil {
		return err
	}
	err := n.fillLog(ctx)
	if err = errors.Join(err, n.stop(ctx)); err != nil {
		return err
	}
	fmt.Fprintf(n.out, "%d MiB of log on %d partitions, filled in %.0f s\n", n.cfg.logMiB, n.cfg.logPartitions, time.Since(start).Seconds())
	if err := n.measure(ctx, "after a clean stop", cleanTarget, n.stop); err != nil {
		return err
	}
	return n.measure(ctx, "after SIGKILL under load", killedTarget, n.killUnderLoad)
}

// measure starts the broker --repeat times, calling end before each start, and prints the result.
func (n *node) measure(ctx context.Context, name string, target time.Duration, end func(context.Context) error) error {
	var starts, reads []time.Duration
	var bytes int64
	for i := range n.cfg.repeat + 1 {
		if i > 0 { // the caller stopped the broker before the first start
			if err := end(ctx); err != nil {
				return err
			}
		}
		files, err := startupFiles(n.data)
		if err == nil {
			err = n.evictCache()
		}
		if err != nil {
			return err
		}
		start := time.Now()
		if bytes, err = readFiles(files); err != nil {
			return err
		}
		reads = append(reads, time.Since(start))
		if err := errors.Join(n.evictCache(), n.start(ctx)); err != nil {
			return err
		}
		starts = append(starts, n.took)
	}
	if err := n.stop(ctx); err != nil {
		return err
	}
	// Discard the first start, which did not follow end.
	starts, reads = starts[1:], reads[1:]
	slices.Sort(starts)
	slices.Sort(reads)
	median, raw := starts[len(starts)/2], reads[len(reads)/2]
	status := "within"
	if median > target {
		status = "ABOVE"
	}
	fmt.Fprintf(n.out, "  %s: ready after %.2f s (%.2f), %s the target of %.0f s; raw read of %.1f MiB: %.2f s, ratio %.1f\n",
		name, median.Seconds(), starts[len(starts)-1].Seconds(), status, target.Seconds(), float64(bytes)/(1<<20), raw.Seconds(),
		median.Seconds()/raw.Seconds())
	return nil
}
