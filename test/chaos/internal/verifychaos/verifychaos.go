// Package verifychaos runs `oncemq verify --chaos` against three broker processes, and meanwhile
// injects faults into them.
//
// A test fails unless verify passes, a node has had a fault during the load, and no broker has exited
// by itself. The seed repeats the order of the faults but not their timing.
package verifychaos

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

// Test describes a chaos test.
type Test struct {
	Name string   // of the command
	Set  []string // broker settings, NAME=VALUE
	// Prepare, if not nil, is called once the brokers are ready.
	Prepare func(ctx context.Context, addrs ...string) error
	Args    []string // of verify
	// Began and Ended are parts of the lines that verify logs at the start and the end of its load.
	Began, Ended string
	Round        []Fault
}

// Main runs a test with the program's arguments, and exits.
func Main(t Test) { runner.Main(t.Name, t.parseFlags, t.run) }

// config holds the flags.
type config struct {
	duration time.Duration
	seed     uint64
	binary   string
}

func (t Test) parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet(t.Name, flag.ContinueOnError)
	flags.DurationVar(&cfg.duration, "duration", 30*time.Minute, "duration of the load, at least 10s")
	flags.Uint64Var(&cfg.seed, "seed", uint64(rand.Uint32()), "random seed of the faults")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build one); power cuts need a faultbroker")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.duration < 10*time.Second {
		return cfg, errors.New("--duration must be at least 10s")
	}
	return cfg, nil
}

func (t Test) run(ctx context.Context, cfg config, out io.Writer) error {
	brokerproc.ClearEnv()
	dir, err := os.MkdirTemp("", "oncemq-"+t.Name+"-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	fmt.Fprintf(out, "seed %d, duration %v\n", cfg.seed, cfg.duration)
	if err := t.runIn(ctx, cfg, dir, out); err != nil {
		return fmt.Errorf("FAILED, seed %d: %w\ndata and logs are kept in %s", cfg.seed, err, dir)
	}
	return os.RemoveAll(dir)
}

// startBrokers builds the binary unless it is given, and starts a cluster that allows the faults.
func (t Test) startBrokers(ctx context.Context, binary, dir string) (*brokerproc.Cluster, error) {
	cfg := brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: nodes, Set: t.Set}
	for _, f := range t.Round {
		cfg.Links = cfg.Links || f.links
		cfg.DiskFaults = cfg.DiskFaults || f.disks
	}
	build := brokerproc.Build
	if cfg.DiskFaults {
		build = brokerproc.BuildWithDiskFaults
		cfg.Wrapper = func(node int) []string { return withBootID(dir, node) }
	}

	var err error
	if binary == "" {
		if cfg.Binary, err = build(ctx, dir); err != nil {
			return nil, err
		}
	}
	brokers, err := brokerproc.NewCluster(cfg)
	if err != nil {
		return nil, err
	}

	for node := range nodes {
		if cfg.DiskFaults {
			err = errors.Join(newBootID(dir, node), brokers.Disks[node].AllowPowerCuts())
		}
		if err == nil {
			err = brokers.Start(node)
		}
		if err != nil {
			return nil, errors.Join(err, brokers.Close())
		}
	}
	return brokers, nil
}

func (t Test) runIn(ctx context.Context, cfg config, dir string, out io.Writer) (err error) {
	brokers, err := t.startBrokers(ctx, cfg.binary, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, brokers.Close()) }()
	f := &faults{brokers: brokers, round: t.Round, rng: rand.New(rand.NewPCG(cfg.seed, 0)), out: out}
	if err := f.awaitReady(ctx); err != nil {
		return err
	}
	if t.Prepare != nil {
		preparing, cancel := context.WithTimeout(ctx, waitTimeout)
		defer cancel()
		if err := t.Prepare(preparing, brokers.Addrs()...); err != nil {
			return err
		}
	}

	// The topic is kept as evidence. The end of ctx kills the command.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	verify := exec.CommandContext(ctx, brokers.Config(0).Binary, "verify", "--chaos", "--keep-topic", "-b", strings.Join(brokers.Addrs(), ","),
		"--duration", cfg.duration.String(), "--timeout", waitTimeout.String(), "--seed", fmt.Sprint(cfg.seed))
	verify.Args = append(verify.Args, t.Args...)
	verify.Stdout = out
	progress, err := verify.StderrPipe()
	if err == nil {
		err = verify.Start()
	}
	if err != nil {
		return fmt.Errorf("start verify: %w", err)
	}
	began, loading, relayed := t.follow(ctx, progress, out)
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
func (t Test) follow(ctx context.Context, progress io.Reader, out io.Writer) (began <-chan struct{}, loading context.Context, relayed <-chan struct{}) {
	begin, done := make(chan struct{}), make(chan struct{})
	loading, end := context.WithCancel(ctx)
	go func() {
		defer close(done)
		defer end()
		for lines := bufio.NewScanner(progress); lines.Scan(); {
			fmt.Fprintln(out, lines.Text())
			switch {
			case strings.Contains(lines.Text(), t.Began):
				close(begin)
			case strings.Contains(lines.Text(), t.Ended):
				end()
			}
		}
	}()
	return begin, loading, done
}
