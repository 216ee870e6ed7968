// Command groups proves that consumer groups rebalance in numbers, and that what they commit outlives their coordinator.
//
//	go run ./test/chaos/groups                                      # 1,000 groups of 3 members, 100 kills of one node
//	go run ./test/chaos/groups --nodes 3                            # 100 kills of a coordinator
//	go run ./test/chaos/groups --groups 1 --members 4000 --kills 3
//
// First all groups rebalance at once, each member on a connection of its own: they form, lose their leader, and get a new member
// (rebalance.go). Each answer must be the one that the protocol demands; nothing is tried again. Then members commit and read
// their offsets while the coordinator is killed with SIGKILL again and again (commits.go). An offset must never be below one
// that was acknowledged or read before, nor missing, and no member may lose its place or its generation.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	// patience bounds each wait for the brokers.
	waitTimeout = time.Minute
	// retryEvery is the pause before somebody asks again who found no coordinator.
	retryBackoff = 5 * time.Millisecond
	// topic is what all groups read. Of its partitions each of the first members has one.
	topic      = "read"
	partitions = 3
)

// config is what the flags say.
type config struct {
	nodes, groups, members, kills int
	seed                          uint64
	binary                        string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("groups", flag.ContinueOnError)
	flags.IntVar(&cfg.nodes, "nodes", 1, "nodes: 1, or at least 3")
	flags.IntVar(&cfg.groups, "groups", 1000, "consumer groups, at least 1")
	flags.IntVar(&cfg.members, "members", 3, "members of each group, at least 3; a broker takes a quarter of ulimit -n as connections")
	flags.IntVar(&cfg.kills, "kills", 100, "how often the coordinator is killed, at least 1")
	flags.Uint64Var(&cfg.seed, "seed", uint64(time.Now().UnixNano()), "draws who commits, and after how many commits a kill comes")
	flags.StringVar(&cfg.binary, "binary", "", "run this binary (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.nodes != 1 && cfg.nodes < 3 || cfg.groups < 1 || cfg.members < partitions || cfg.kills < 1 {
		return cfg, errors.New("--nodes must be 1 or at least 3, --members at least 3, --groups and --kills at least 1")
	}
	return cfg, nil
}

func main() { runner.Main("groups", parseFlags, run) }

// campaign is one run.
type chaosTest struct {
	config
	out      io.Writer
	brokers  *brokerproc.Cluster
	all      []*group
	counters counters
}

func run(ctx context.Context, cfg config, out io.Writer) error {
	dir, err := os.MkdirTemp("", "oncemq-groups-")
	if err != nil {
		return fmt.Errorf("make a working directory: %w", err)
	}
	fmt.Fprintf(out, "seed %d, nodes: %d, groups: %d, members of each: %d\n", cfg.seed, cfg.nodes, cfg.groups, cfg.members)
	c := chaosTest{config: cfg, out: out}
	if err := c.runIn(ctx, dir); err != nil {
		return runner.Failed(cfg.seed, fmt.Errorf("%w\ndata and logs are kept in %s", err, dir))
	}
	return os.RemoveAll(dir)
}

func (c *chaosTest) runIn(ctx context.Context, dir string) (err error) {
	binary, err := runner.Binary(ctx, c.binary, dir)
	if err != nil {
		return err
	}
	c.brokers, err = brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: c.nodes, Set: []string{
		"group.initial.rebalance.delay.ms=0", fmt.Sprint("max.connections=", c.groups*c.members+1000),
		"auto.leader.rebalance.enable=false", // a coordinator moves only when it is killed: members that rebalance try nothing again
	}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.brokers.Close()) }()
	if err := c.prepare(ctx); err != nil {
		return err
	}
	if err := c.rebalance(ctx); err != nil {
		return err
	}
	return c.commitThroughKills(ctx)
}

// prepare makes the topic, and waits until each group has a coordinator that has read its log.
func (c *chaosTest) prepare(ctx context.Context) error {
	if err := c.awaitReady(ctx); err != nil {
		return err
	}
	admin := c.newClient(0)
	defer admin.close()
	conn, err := admin.to(c.brokers.Addr(0))
	if err != nil {
		return err
	}
	if _, err := conn.CreateReplicatedTopic(topic, partitions, -1, nil); err != nil {
		return err
	}
	for i := range c.groups {
		g := newGroup(fmt.Sprint("group-", i))
		c.all = append(c.all, g)
		if err := retry(ctx, func() error { return admin.read(g) }); err != nil {
			return err
		}
		g.formedAt = admin.coordinators[g]
	}
	return nil
}

func (c *chaosTest) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	_, err := c.brokers.AwaitReady(ctx)
	return err
}

// random is one of the streams of the seed.
func (c *chaosTest) random(stream int) *rand.Rand {
	return rand.New(rand.NewPCG(c.seed, uint64(stream)))
}

// errNotNow is what may come of a request while a coordinator is away. Any other error is a broken promise.
var errRetriable = errors.New("not now")

// persist tries something until it ends otherwise than with errNotNow.
func retry(ctx context.Context, try func() error) error {
	for begun := time.Now(); ; {
		if err := try(); !errors.Is(err, errRetriable) {
			return err
		} else if time.Since(begun) > waitTimeout {
			return fmt.Errorf("after %v still %w", waitTimeout, err)
		}
		select {
		case <-time.After(retryBackoff):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
