// Command partitions measures the cost of writing to many partitions. It sends single-record
// batches round-robin to 1,000 partitions, so that few of them can share a write or an fsync.
//
//	go run ./test/bench/partitions
//
// It prints batches per second and the broker's CPU time per record. For comparison, the same run
// makes the same appends to as many raw files, each followed by fdatasync, from 1 and from 16
// threads. A broker that beats one thread runs its fsyncs in parallel. Run it on an idle Linux
// machine.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// config holds the flags.
type config struct {
	partitions  int
	batches     int
	payload     int
	connections int
	inFlight    int
	rate        int
	dir         string
	binary      string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("bench/partitions", flag.ContinueOnError)
	flags.IntVar(&cfg.partitions, "partitions", 1000, "partitions, at least --in-flight, so that no two records share a batch")
	flags.IntVar(&cfg.batches, "batches", 50_000, "total single-record batches, at least 1")
	flags.IntVar(&cfg.payload, "payload", 100, "record value size in bytes")
	flags.IntVar(&cfg.connections, "connections", 16, "producers, each with its own connection, at least 1")
	flags.IntVar(&cfg.inFlight, "in-flight", 32, "batches in flight per connection, 1 to 1000")
	flags.IntVar(&cfg.rate, "rate", 0, "batches per second (default: no limit)")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory (default: the temporary directory)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.connections < 1 || cfg.partitions < cfg.inFlight || cfg.batches < 1 || cfg.payload < 0 || cfg.rate < 0 {
		return cfg, errors.New("--connections and --batches must be at least 1, --partitions at least --in-flight, --payload and --rate at least 0")
	}
	if cfg.inFlight < 1 || cfg.inFlight > 1000 {
		return cfg, fmt.Errorf("--in-flight %d is outside 1 to 1000", cfg.inFlight)
	}
	return cfg, nil
}

func main() { runner.Main("bench/partitions", parseFlags, run) }

// cost is the wall-clock and CPU time of a run.
type cost struct {
	wall, cpu time.Duration
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp(cfg.dir, "oncemq-bench-partitions-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if cfg.binary, err = runner.Binary(ctx, cfg.binary, dir); err != nil {
		return err
	}
	fmt.Fprintf(out, "%d batches of one record of %d bytes over %d partitions\n", cfg.batches, cfg.payload, cfg.partitions)
	ours, err := measure(ctx, cfg, filepath.Join(dir, "data"))
	if err != nil {
		return err
	}
	report := func(name string, c cost) {
		fmt.Fprintf(out, "%-42s %7.0f per second, %6.1f µs of CPU time each", name,
			float64(cfg.batches)/c.wall.Seconds(), float64(c.cpu.Microseconds())/float64(cfg.batches))
	}
	report(fmt.Sprintf("broker, %d connections, %d in flight each:", cfg.connections, cfg.inFlight), ours)
	fmt.Fprintln(out)
	for _, threads := range []int{1, 16} {
		raw, err := rawAppends(ctx, cfg, filepath.Join(dir, fmt.Sprint("raw-", threads)), threads)
		if err != nil {
			return err
		}
		report(fmt.Sprintf("append and fdatasync, threads %d:", threads), raw)
		fmt.Fprintf(out, "; broker: %.2f of the speed, %.2f of the CPU time\n",
			raw.wall.Seconds()/ours.wall.Seconds(), ours.cpu.Seconds()/raw.cpu.Seconds())
	}
	return nil
}

// measure runs the load against a new broker.
func measure(ctx context.Context, cfg config, data string) (c cost, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	b, err := brokerproc.Start(brokerproc.Config{Binary: cfg.binary, Data: data})
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, b.Kill()) }()
	if _, err := b.AwaitReady(ctx); err != nil {
		return c, err
	}
	load := bench.Defaults()
	load.Brokers, load.Partitions, load.Producers, load.RecordBytes = []string{b.Addr()}, cfg.partitions, cfg.connections, cfg.payload
	load.KeepTopic = true // deleting it would slow the disk during the raw appends
	load.Load = bench.Load{Rate: cfg.rate, Burst: 1, InFlight: cfg.inFlight, Records: int64(cfg.batches), PIDs: []int{b.PID()}}
	r, err := bench.Run(ctx, load)
	if err != nil {
		return c, err
	}
	return cost{wall: time.Duration(r.DurationMs * 1e6), cpu: time.Duration(r.Brokers.CPUSeconds * 1e9)}, nil
}

// rawAppends makes the same appends as the load to plain files, with an fdatasync after each.
func rawAppends(ctx context.Context, cfg config, dir string, threads int) (c cost, err error) {
	fs := vfs.OS()
	if err := fs.MkdirAll(dir); err != nil {
		return c, err
	}
	files := make([]vfs.File, cfg.partitions)
	defer func() {
		for _, f := range files {
			if f != nil {
				err = errors.Join(err, f.Close())
			}
		}
	}()
	for i := range files {
		if files[i], err = fs.Create(filepath.Join(dir, fmt.Sprint(i))); err != nil {
			return c, err
		}
	}
	raw := rawclient.Idempotent(1, 0, 0, make([]byte, cfg.payload)).Bytes()
	failed := make([]error, threads)
	var running sync.WaitGroup
	before, err := bench.SampleProcess(os.Getpid())
	if err != nil {
		return c, err
	}
	start := time.Now()
	for t := range threads {
		running.Go(func() {
			for i := t; i < cfg.batches && failed[t] == nil && ctx.Err() == nil; i += threads {
				f := files[i%len(files)]
				failed[t] = errors.Join(writeAt(f, raw, int64(i/len(files)*len(raw))), f.SyncData())
			}
		})
	}
	running.Wait()
	c.wall = time.Since(start)
	after, err := bench.SampleProcess(os.Getpid())
	c.cpu = after.CPU - before.CPU
	return c, errors.Join(append(failed, err, ctx.Err())...)
}

func writeAt(f vfs.File, p []byte, at int64) error {
	_, err := f.WriteAt(p, at)
	return err
}
