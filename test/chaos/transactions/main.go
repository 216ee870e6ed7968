// Command transactions runs `oncemq verify --transactions --chaos` against three broker processes,
// and meanwhile kills, restarts and pauses them.
//
//	go run ./test/chaos/transactions --duration 30m
//
// It fails unless verify passes, a node has had a fault during the load, and no broker has exited
// by itself. The seed repeats the order of the faults but not their timing.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	nodes = 3
	// waitTimeout limits each wait for the brokers, and each of verify.
	waitTimeout = time.Minute
)

// config holds the flags.
type config struct {
	duration time.Duration
	seed     uint64
	binary   string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("transactions", flag.ContinueOnError)
	flags.DurationVar(&cfg.duration, "duration", 30*time.Minute, "duration of the load, at least 10s")
	flags.Uint64Var(&cfg.seed, "seed", uint64(rand.Uint32()), "random seed of the faults")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.duration < 10*time.Second {
		return cfg, errors.New("--duration must be at least 10s")
	}
	return cfg, nil
}

func main() { runner.Main("transactions", parseFlags, run) }

func run(ctx context.Context, cfg config, out io.Writer) error {
	brokerproc.ClearEnv()
	dir, err := os.MkdirTemp("", "oncemq-transactions-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	fmt.Fprintf(out, "seed %d, duration %v\n", cfg.seed, cfg.duration)
	if err := runIn(ctx, cfg, dir, out); err != nil {
		return runner.Failed(cfg.seed, fmt.Errorf("%w\ndata and logs are kept in %s", err, dir))
	}
	return os.RemoveAll(dir)
}

func runIn(ctx context.Context, cfg config, dir string, out io.Writer) (err error) {
	binary, err := runner.Binary(ctx, cfg.binary, dir)
	if err != nil {
		return err
	}
	brokers, err := brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: nodes,
		// Few partitions make producers share coordinators, and small segments make snapshots.
		Set: []string{"transaction.state.log.num.partitions=3", "offsets.topic.num.partitions=3", "log.segment.bytes=1048576"}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, brokers.Close()) }()
	f := &faults{brokers: brokers, rng: rand.New(rand.NewPCG(cfg.seed, 0)), out: out}
	if err := f.awaitReady(ctx); err != nil {
		return err
	}
	enabling, cancelEnabling := context.WithTimeout(ctx, waitTimeout)
	defer cancelEnabling()
	if err := brokerproc.EnableTransactions(enabling, brokers.Addrs()...); err != nil {
		return err
	}

	// The topic is kept as evidence. The end of ctx kills the command.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	verify := exec.CommandContext(ctx, binary, "verify", "--transactions", "--chaos", "--keep-topic", "-b", strings.Join(brokers.Addrs(), ","),
		"--duration", cfg.duration.String(), "--timeout", waitTimeout.String(), "--seed", fmt.Sprint(cfg.seed))
	verify.Stdout = out
	progress, err := verify.StderrPipe()
	if err == nil {
		err = verify.Start()
	}
	if err != nil {
		return fmt.Errorf("start verify: %w", err)
	}
	began, loading, relayed := follow(ctx, progress, out)
	select {
	case <-began:
		err = f.inject(ctx, loading)
	case <-loading.Done():
		err = errors.New("verify has ended before its load")
	}
	if err != nil {
		cancel()
	}
	<-relayed
	if failure := verify.Wait(); failure != nil {
		err = errors.Join(err, fmt.Errorf("verify: %w", failure))
	}
	return errors.Join(err, f.checkRunning())
}

// follow copies the progress of verify to out. began is closed when the load begins, loading ends
// with the load, and relayed is closed after the last line.
func follow(ctx context.Context, progress io.Reader, out io.Writer) (began <-chan struct{}, loading context.Context, relayed <-chan struct{}) {
	begin, done := make(chan struct{}), make(chan struct{})
	loading, end := context.WithCancel(ctx)
	go func() {
		defer close(done)
		defer end()
		for lines := bufio.NewScanner(progress); lines.Scan(); {
			fmt.Fprintln(out, lines.Text())
			switch {
			case strings.Contains(lines.Text(), "running transactions"):
				close(begin)
			case strings.Contains(lines.Text(), "reading the topic back"):
				end()
			}
		}
	}()
	return begin, loading, done
}
