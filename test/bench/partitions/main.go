// Command partitions measures the cost of writing to many partitions. It sends single-record
// batches round-robin to 1,000 partitions, so that few of them can share a write or an fsync.
//
//	go run ./test/bench/partitions
//
// It prints batches per second and the broker's CPU time per record. For comparison, the same run
// makes the same appends to as many raw files, each followed by fdatasync, from 1 and from 16
// threads. A broker that beats one thread runs its fsyncs in parallel. Run it on an idle machine.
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
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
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
	flags.IntVar(&cfg.partitions, "partitions", 1000, "partitions, at least --connections")
	flags.IntVar(&cfg.batches, "batches", 50_000, "total single-record batches, at least 1")
	flags.IntVar(&cfg.payload, "payload", 100, "record value size in bytes")
	flags.IntVar(&cfg.connections, "connections", 16, "connections, each with its own partitions, at least 1")
	flags.IntVar(&cfg.inFlight, "in-flight", 32, "batches in flight per connection, 1 to 1000")
	flags.IntVar(&cfg.rate, "rate", 0, "batches per second (default: no limit)")
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory (default: the temporary directory)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.connections < 1 || cfg.partitions < cfg.connections || cfg.batches < 1 || cfg.payload < 0 || cfg.rate < 0 {
		return cfg, errors.New("--connections and --batches must be at least 1, --partitions at least --connections, --payload and --rate at least 0")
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

// measure runs the load against a broker. It subtracts the CPU time of an idle start and stop on
// the same directory.
func measure(ctx context.Context, cfg config, data string) (cost, error) {
	var topic rawclient.Topic
	_, err := session(ctx, cfg, data, func(b *brokerproc.Broker) (err error) {
		c, err := rawclient.Dial(b.Addr(), rawclient.Options{Timeout: time.Minute})
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		topic, err = c.CreateTopic("bench", int32(cfg.partitions))
		return err
	})
	if err != nil {
		return cost{}, err
	}
	idle, err := session(ctx, cfg, data, func(*brokerproc.Broker) error { return nil })
	if err != nil {
		return cost{}, err
	}
	var took time.Duration
	loaded, err := session(ctx, cfg, data, func(b *brokerproc.Broker) (err error) {
		took, err = load(ctx, cfg, b.Addr(), topic)
		return err
	})
	return cost{wall: took, cpu: loaded - idle}, err
}

// session starts a broker, calls work and stops the broker. It returns the process's CPU time.
func session(ctx context.Context, cfg config, data string, work func(*brokerproc.Broker) error) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	b, err := brokerproc.Start(brokerproc.Config{Binary: cfg.binary, Data: data})
	if err != nil {
		return 0, err
	}
	if _, err = b.AwaitReady(ctx); err == nil {
		err = work(b)
	}
	if err != nil {
		return 0, errors.Join(err, b.Kill())
	}
	if code, err := b.Terminate(ctx); err != nil || code != 0 {
		return 0, errors.Join(fmt.Errorf("broker exited with code %d, %w", code, err), b.Kill())
	}
	return b.CPU(), nil
}

// load sends all batches and returns the elapsed time.
func load(ctx context.Context, cfg config, addr string, topic rawclient.Topic) (time.Duration, error) {
	var senders []*sender
	for i := range cfg.connections {
		c, err := rawclient.Dial(addr, rawclient.Options{Timeout: time.Minute})
		if err != nil {
			return 0, err
		}
		defer func() { _ = c.Close() }()
		id, _, err := c.InitProducerID()
		if err != nil {
			return 0, err
		}
		senders = append(senders, &sender{cfg: cfg, c: c, id: id, topic: topic, first: i})
	}
	start := time.Now()
	failed := make([]error, len(senders))
	var running sync.WaitGroup
	for i, s := range senders {
		running.Go(func() { failed[i] = s.run(ctx, start) })
	}
	running.Wait()
	return time.Since(start), errors.Join(failed...)
}

// sender is one connection. Batch i goes to partition i mod partitions over connection i mod
// connections.
type sender struct {
	cfg   config
	c     *rawclient.Client
	id    batch.ProducerID
	topic rawclient.Topic
	first int
}

func (s *sender) run(ctx context.Context, start time.Time) error {
	next := make(map[int32]batch.Sequence)
	value := make([]byte, s.cfg.payload)
	pending := 0
	for i := s.first; i < s.cfg.batches; i += s.cfg.connections {
		if err := s.pace(ctx, start, i); err != nil {
			return err
		}
		partition := int32(s.first + i/s.cfg.connections*s.cfg.connections%(s.cfg.partitions/s.cfg.connections*s.cfg.connections))
		raw := rawclient.Idempotent(s.id, 0, next[partition], value).Bytes()
		next[partition]++
		if err := s.c.Send(rawclient.ProduceRequest(rawclient.ProduceVersion, s.topic, partition, raw)); err != nil {
			return err
		}
		if pending++; pending == s.cfg.inFlight {
			if err := s.c.ReceiveStored(); err != nil {
				return err
			}
			pending--
		}
	}
	for ; pending > 0; pending-- {
		if err := s.c.ReceiveStored(); err != nil {
			return err
		}
	}
	return nil
}

// pace waits until batch i is due.
func (s *sender) pace(ctx context.Context, start time.Time, i int) error {
	if s.cfg.rate == 0 {
		return ctx.Err()
	}
	due := start.Add(time.Duration(i) * time.Second / time.Duration(s.cfg.rate))
	select {
	case <-time.After(time.Until(due)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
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
	cpu, err := cpuTime()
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
	after, err := cpuTime()
	c.cpu = after - cpu
	return c, errors.Join(append(failed, err, ctx.Err())...)
}

func writeAt(f vfs.File, p []byte, at int64) error {
	_, err := f.WriteAt(p, at)
	return err
}

// cpuTime returns the CPU time that this process has used.
func cpuTime() (time.Duration, error) {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0, fmt.Errorf("get CPU time: %w", err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), nil
}
