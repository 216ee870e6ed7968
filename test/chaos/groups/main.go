// Command groups checks that many consumer groups can rebalance at once, and that committed offsets
// survive the loss of their coordinator.
//
//	go run ./test/chaos/groups            # 1,000 groups of 3 members, 100 kills of one node
//	go run ./test/chaos/groups --nodes 3  # 100 kills of a coordinator
//	go run ./test/chaos/groups --groups 1 --members 4000 --kills 3
//	go run ./test/chaos/groups --protocol consumer --nodes 3 --groups 20
//	go run ./test/chaos/groups --protocol consumer --groups 1 --members 10000 --kills 3
//
// First all consumer groups rebalance at once, with one connection per member: they form, lose
// their leader and gain a member (rebalance.go). Every response must be the one that the protocol
// requires, without retries. Then members commit and read offsets while the coordinator is
// repeatedly killed with SIGKILL (commits.go). An offset must never be missing or lower than one
// acknowledged or read earlier, and no member may lose its membership or generation.
//
// With --protocol consumer (consumer.go), members leave and join during the kills, and commit the
// partitions that they own. Offsets are checked alike, and no partition may ever have two owners.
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
	// waitTimeout limits each wait for the brokers.
	waitTimeout = time.Minute
	// retryBackoff is the wait before a retry when no coordinator is available.
	retryBackoff = 5 * time.Millisecond
	// All consumer groups subscribe to topic. The first members get one partition each.
	topic      = "read"
	partitions = 3
)

// config holds the flags.
type config struct {
	nodes, groups, members, kills int
	seed                          uint64
	binary, protocol              string
}

func parseFlags(args []string) (config, error) {
	var cfg config
	flags := flag.NewFlagSet("groups", flag.ContinueOnError)
	flags.IntVar(&cfg.nodes, "nodes", 1, "nodes: 1, or at least 3")
	flags.IntVar(&cfg.groups, "groups", 1000, "consumer groups, at least 1")
	flags.IntVar(&cfg.members, "members", 3, "members per consumer group, at least 3; a broker accepts a quarter of ulimit -n as connections")
	flags.IntVar(&cfg.kills, "kills", 100, "number of coordinator kills, at least 1")
	flags.StringVar(&cfg.protocol, "protocol", "classic", "the members' group.protocol: classic or consumer")
	flags.Uint64Var(&cfg.seed, "seed", uint64(time.Now().UnixNano()), "random seed for the committing members and the commits between kills")
	flags.StringVar(&cfg.binary, "binary", "", "broker binary to run (default: build ./cmd/oncemq)")
	if err := runner.Parse(flags, args); err != nil {
		return cfg, err
	}
	if cfg.nodes != 1 && cfg.nodes < 3 || cfg.groups < 1 || cfg.members < partitions || cfg.kills < 1 {
		return cfg, errors.New("--nodes must be 1 or at least 3, --members at least 3, --groups and --kills at least 1")
	}
	if cfg.protocol != "classic" && cfg.protocol != "consumer" {
		return cfg, errors.New("--protocol must be classic or consumer")
	}
	return cfg, nil
}

// partitions returns the number of partitions of the topic. Offsets are committed for the first few.
func (cfg config) partitions() int {
	if cfg.protocol == "consumer" {
		return min(2*cfg.members+1, consumerPartitionsMax)
	}
	return partitions
}

func main() { runner.Main("groups", parseFlags, run) }

// chaosTest is one run.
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
		return fmt.Errorf("create working directory: %w", err)
	}
	fmt.Fprintf(out, "seed %d, nodes: %d, consumer groups: %d, members per group: %d\n", cfg.seed, cfg.nodes, cfg.groups, cfg.members)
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
	settings := []string{
		"group.initial.rebalance.delay.ms=0", fmt.Sprint("max.connections=", c.groups*c.members+1000),
		// a coordinator must move only when killed, because rebalancing members do not retry
		"auto.leader.rebalance.enable=false",
	}
	groups := c.groups
	if c.protocol == "consumer" {
		// The additional group shares its partition of the offsets topic with all others.
		groups++
		settings = append(settings, "offsets.topic.num.partitions=1",
			fmt.Sprint("group.consumer.session.timeout.ms=", sessionTimeout.Milliseconds()),
			fmt.Sprint("group.consumer.max.session.timeout.ms=", sessionTimeout.Milliseconds()))
	}
	c.brokers, err = brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: c.nodes, Set: settings})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.brokers.Close()) }()
	topicID, err := c.prepare(ctx, groups)
	if err != nil {
		return err
	}
	if c.protocol == "consumer" {
		return c.runConsumers(ctx, topicID)
	}
	if err := c.rebalance(ctx); err != nil {
		return err
	}
	return c.commitThroughKills(ctx)
}

// prepare creates the topic and waits until every consumer group's coordinator has loaded its log.
func (c *chaosTest) prepare(ctx context.Context, groups int) (topicID [16]byte, err error) {
	if err := c.awaitReady(ctx); err != nil {
		return topicID, err
	}
	admin := c.newClient(0)
	defer admin.close()
	conn, err := admin.to(c.brokers.Addr(0))
	if err != nil {
		return topicID, err
	}
	created, err := conn.CreateReplicatedTopic(topic, int32(c.partitions()), -1, nil)
	if err != nil {
		return topicID, err
	}
	for i := range groups {
		g := newGroup(fmt.Sprint("group-", i))
		c.all = append(c.all, g)
		if err := retry(ctx, func() error { return admin.read(g) }); err != nil {
			return topicID, err
		}
		g.formedAt = admin.coordinators[g]
	}
	return created.ID, nil
}

func (c *chaosTest) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	_, err := c.brokers.AwaitReady(ctx)
	return err
}

// random returns one of the seed's independent streams.
func (c *chaosTest) random(stream int) *rand.Rand {
	return rand.New(rand.NewPCG(c.seed, uint64(stream)))
}

// errRetriable marks errors caused by an unavailable coordinator. Any other error is a violation.
var errRetriable = errors.New("temporarily unavailable")

// retry calls try until it returns something other than errRetriable, for at most waitTimeout.
func retry(ctx context.Context, try func() error) error {
	for startedAt := time.Now(); ; {
		if err := try(); !errors.Is(err, errRetriable) {
			return err
		} else if time.Since(startedAt) > waitTimeout {
			return fmt.Errorf("after %v still %w", waitTimeout, err)
		}
		select {
		case <-time.After(retryBackoff):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
