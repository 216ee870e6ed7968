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
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	// waitTimeout limits the wait for a response, and for a coordinator.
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
	protocol                      string
}

func parseFlags(r *chaos.Run, args []string) (cfg config, err error) {
	flags := r.Flags()
	runner.AtLeast(flags, &cfg.nodes, "nodes", 1, 1, "nodes, other than 2")
	runner.AtLeast(flags, &cfg.groups, "groups", 1000, 1, "consumer groups")
	runner.AtLeast(flags, &cfg.members, "members", 3, partitions, "members per consumer group; a broker accepts a quarter of ulimit -n as connections")
	runner.AtLeast(flags, &cfg.kills, "kills", 100, 1, "number of coordinator kills")
	runner.OneOf(flags, &cfg.protocol, "protocol", "classic", []string{"classic", "consumer"}, "the members' group.protocol")
	if err = runner.Parse(flags, args); err == nil && cfg.nodes == 2 {
		err = errors.New("--nodes must be 1 or at least 3")
	}
	return cfg, err
}

// partitions returns the number of partitions of the topic. Offsets are committed for the first few.
func (cfg config) partitions() int {
	if cfg.protocol == "consumer" {
		return min(2*cfg.members+1, consumerPartitionsMax)
	}
	return partitions
}

func main() { chaos.Main("groups", parseFlags, run) }

// chaosTest is one run.
type chaosTest struct {
	*chaos.Run
	config
	brokers  *brokerproc.Cluster
	all      []*group
	counters counters
}

func run(ctx context.Context, r *chaos.Run, cfg config) (err error) {
	c := &chaosTest{Run: r, config: cfg}
	c.Logf("nodes: %d, consumer groups: %d, members per group: %d", cfg.nodes, cfg.groups, cfg.members)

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
	c.brokers, err = c.StartCluster(ctx, brokerproc.ClusterConfig{Nodes: c.nodes, Set: settings})
	if err != nil {
		return err
	}
	topicID, err := c.prepare(ctx, groups)
	if err != nil {
		return err
	}
	if c.protocol == "consumer" {
		return c.runConsumers(ctx, topicID)
	}
	return chaos.Steps(ctx, c.rebalance, c.commitThroughKills)
}

// prepare creates the topic and waits until every consumer group's coordinator has loaded its log.
func (c *chaosTest) prepare(ctx context.Context, groups int) (topicID [16]byte, err error) {
	created, err := harness.To(c.brokers.Addr(0), waitTimeout).CreateTopic(ctx, topic, c.partitions(), -1, nil)
	if err != nil {
		return topicID, err
	}

	admin := c.newClient(0)
	defer admin.close()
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
		if !delay.Sleep(ctx, retryBackoff) {
			return context.Cause(ctx)
		}
	}
}
