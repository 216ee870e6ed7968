// Package verifychaos runs `oncemq verify --chaos` against three broker processes, and meanwhile
// injects faults into them.
//
// A test fails unless verify passes, a node has had a fault during the load, and no broker has
// exited by itself. The seed repeats the order of the faults but not their timing.
package verifychaos

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	nodes = 3
	// A fault and the calm after it each last up to these, except in the first round.
	maxFault, maxCalm = 4 * time.Second, 3 * time.Second
	// firstRoundDivisor shortens the first round, so that a short run has several kinds of fault.
	firstRoundDivisor = 4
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
	Round        []*Fault // injected in random order, again and again
}

// Main runs a test with the program's arguments, and exits.
func Main(t Test) { chaos.Main(t.Name, parseFlags, t.run) }

func parseFlags(r *chaos.Run, args []string) (duration time.Duration, err error) {
	flags := r.Flags()
	flags.DurationVar(&duration, "duration", 30*time.Minute, "duration of the load, at least 10s")
	if err = runner.Parse(flags, args); err == nil && duration < 10*time.Second {
		err = errors.New("--duration must be at least 10s")
	}
	return duration, err
}

// startBrokers starts a cluster that allows the faults, and prepares it.
func (t Test) startBrokers(ctx context.Context, r *chaos.Run) (*brokerproc.Cluster, error) {
	cfg := brokerproc.ClusterConfig{Nodes: nodes, Set: t.Set}
	for _, f := range t.Round {
		cfg.Links = cfg.Links || f.links
		cfg.DiskFaults = cfg.DiskFaults || f.disks
	}
	if cfg.DiskFaults {
		cfg.Wrapper = func(node int) []string { return withBootID(r, node) }
	}
	brokers, err := r.NewCluster(ctx, cfg)
	if err != nil {
		return nil, err
	}

	for node, disk := range brokers.Disks {
		if err := errors.Join(chaos.WriteBootID(bootIDFile(r, node)), disk.AllowPowerCuts()); err != nil {
			return nil, err
		}
	}
	if err := chaos.All(chaos.OnceMQ{Cluster: brokers}).Restart(ctx); err != nil {
		return nil, err
	}
	if err := r.AwaitReady(ctx, brokers); err != nil || t.Prepare == nil {
		return brokers, err
	}
	return brokers, r.InTime(ctx, func(ctx context.Context) error { return t.Prepare(ctx, brokers.Addrs()...) })
}

func (t Test) run(ctx context.Context, r *chaos.Run, duration time.Duration) error {
	brokers, err := t.startBrokers(ctx, r)
	if err != nil {
		return err
	}

	// The topic is kept as evidence. The end of ctx kills the command.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	verify := exec.CommandContext(ctx, r.Binary, "verify", "--chaos", "--keep-topic", "-b", strings.Join(brokers.Addrs(), ","),
		"--duration", duration.String(), "--timeout", r.Timeout.String(), "--seed", fmt.Sprint(r.Seed))
	verify.Args = append(verify.Args, t.Args...)
	verify.Stdout = r.Out
	progress, err := verify.StderrPipe()
	if err == nil {
		err = verify.Start()
	}
	if err != nil {
		return fmt.Errorf("start verify: %w", err)
	}

	began, loading, relayed := t.follow(ctx, progress, r.Out)
	select {
	case <-began:
		err = t.inject(ctx, loading, r, brokers)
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
	return err
}

// inject injects one fault at a time until loading ends, and leaves all nodes running.
func (t Test) inject(ctx, loading context.Context, r *chaos.Run, brokers *brokerproc.Cluster) error {
	rng := r.Rand(0)
	schedule := chaos.NewSchedule(rng, t.Round...)
	count := 0
	wait := func(ctx context.Context, limit time.Duration) error {
		if count < len(t.Round) {
			limit /= firstRoundDivisor
		}
		return r.WaitUnless(ctx, chaos.UpTo(rng, limit), loading.Done())
	}

	for ; ; count++ {
		if err := wait(ctx, maxCalm); err != nil {
			return err
		}
		if loading.Err() != nil {
			break
		}

		next := schedule.Next()
		hit := chaos.Some(chaos.OnceMQ{Cluster: brokers}, rng.Perm(nodes)[:next.nodes]...)
		r.Logf("%s %v", next.name, hit)
		err := next.on(r, brokers, hit).Inject(ctx, func(ctx context.Context) error { return wait(ctx, maxFault) })
		if err == nil {
			err = r.AwaitReady(ctx, brokers)
		}
		if err != nil {
			return fmt.Errorf("%s %v: %w", next.name, hit, err)
		}
	}

	r.Logf("%d faults of nodes", count)
	if count == 0 {
		return errors.New("no node had a fault during the load")
	}
	return nil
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
