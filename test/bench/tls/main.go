// Command tls compares the throughput of a TLS listener with that of a plaintext listener of the
// same broker.
//
//	go run ./test/bench/tls --check
//
// franz-go produces records of 1 KiB flat out, consumes them, and then does both at once. Each round
// measures both listeners, in alternating order, and the result is the median of the rounds' ratios.
// The client runs on the same machine and encrypts too, so the report also has each side's CPU time.
// Consumers read recent records, which the plaintext listener serves with sendfile. Run it on an
// idle Linux machine.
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

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// target is the lowest acceptable ratio of TLS to plaintext throughput.
const target = 0.7

// config holds the flags.
type config struct {
	rounds      int
	duration    time.Duration
	check       bool
	dir, binary string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("bench/tls", flag.ContinueOnError)
	flags.IntVar(&cfg.rounds, "rounds", 3, "measurements of each listener in each mode, at least 1")
	flags.DurationVar(&cfg.duration, "duration", 2*time.Second, "length of a measurement")
	flags.BoolVar(&cfg.check, "check", false, fmt.Sprintf("fail if a ratio is below %v", target))
	flags.StringVar(&cfg.dir, "dir", "", "parent of the working directory (default: the temporary directory)")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.rounds < 1 || cfg.duration <= 0 {
		return cfg, errors.New("--rounds and --duration must be positive")
	}
	return cfg, nil
}

func main() { runner.Main("bench/tls", parseFlags, run) }

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp(cfg.dir, "oncemq-bench-tls-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if cfg.binary, err = runner.Binary(ctx, cfg.binary, dir); err != nil {
		return err
	}
	address, err := brokerproc.FreeAddr()
	if err != nil {
		return err
	}
	ca := testcert.NewCA()
	cert, key := ca.Server().Write(dir, "server")
	b, err := brokerproc.Start(brokerproc.Config{Binary: cfg.binary, Data: filepath.Join(dir, "data"), Args: []string{
		"--listener", "tls.listen=" + address, "--listener", "tls.tls-cert=" + cert, "--listener", "tls.tls-key=" + key,
	}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Kill()) }()
	if _, err := b.AwaitReady(ctx); err != nil {
		return err
	}
	var missed error
	for _, mode := range []bench.Mode{bench.Produce, bench.Consume, bench.EndToEnd} {
		plain := bench.Defaults()
		plain.Brokers, plain.Mode = []string{b.Addr()}, mode
		plain.Load = bench.Load{Warmup: cfg.duration / 4, Duration: cfg.duration, PIDs: []int{b.PID()}}
		secure := plain
		secure.Brokers, secure.ClientOptions = []string{address}, []kgo.Opt{kgo.DialTLSConfig(ca.ClientConfig())}
		ratio, err := compare(ctx, out, cfg.rounds, plain, secure)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s: TLS reaches %.0f %% of plaintext\n", mode, 100*ratio)
		if cfg.check && ratio < target {
			missed = errors.Join(missed, fmt.Errorf("%s: ratio %.2f is below %v", mode, ratio, target))
		}
	}
	return missed
}

// compare returns the median ratio of the throughputs of secure and plain.
func compare(ctx context.Context, out io.Writer, rounds int, plain, secure bench.Config) (float64, error) {
	var ratios []float64
	for round := range rounds {
		var speeds [2]float64
		for _, i := range []int{round % 2, 1 - round%2} {
			result, err := bench.Run(ctx, []bench.Config{plain, secure}[i])
			if err != nil {
				return 0, err
			}
			stream := result.Produce
			if result.Mode != bench.Produce {
				stream = result.Consume
			}
			speeds[i] = stream.MiBPerSecond
			fmt.Fprintf(out, "%s, %-9s %6.0f MiB/s; CPU seconds per GiB: broker %.2f, client %.2f\n", result.Mode,
				[]string{"plaintext", "TLS"}[i], speeds[i], result.Brokers.CPUSecondsPerGiB, result.Generator.CPUSecondsPerGiB)
		}
		ratios = append(ratios, speeds[1]/speeds[0])
	}
	slices.Sort(ratios)
	return (ratios[(rounds-1)/2] + ratios[rounds/2]) / 2, nil
}
