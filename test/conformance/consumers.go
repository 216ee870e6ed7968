package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// protocolClients are the clients that implement the consumer protocol (KIP-848).
var protocolClients = []string{"franz-go", "java", "confluent-kafka"}

const (
	consumerProtocol = "group.protocol=consumer"
	// protocolPartitions is the number of partitions of each topic.
	protocolPartitions = 6
)

// protocolSettings shorten the wait for a killed member and for each step of a rebalance. They
// allow a consumer group to have sessions of up to settleTimeout.
var protocolSettings = []string{noDelay,
	"group.consumer.min.session.timeout.ms=12000", "group.consumer.session.timeout.ms=12000",
	fmt.Sprint("group.consumer.max.session.timeout.ms=", settleTimeout.Milliseconds()),
	"group.consumer.min.heartbeat.interval.ms=500", "group.consumer.heartbeat.interval.ms=500",
}

// runConsumers tests the consumer protocol on three nodes. Records are produced throughout. In
// every scenario each record must be received, none again after its commit, no partition may have
// two owners, and no member may be fenced.
func runConsumers(ctx context.Context, cfg config, root, dir string, out io.Writer) (err error) {
	commands := make(map[string][]string)
	for _, name := range cfg.clients {
		if commands[name], err = find(name).prepare(ctx, root, dir); err != nil {
			return err
		}
	}
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: cfg.binary, Dir: dir, Nodes: 3, Set: protocolSettings})
	if err != nil {
		return err
	}
	t, err := awaitCluster(ctx, "OnceMQ", cluster)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.stop()) }()
	scenarios := 0
	play := func(client, title string, scenario func(*protocolGroup) error) {
		if err != nil { // a failed scenario may have left a node down
			return
		}
		scenarios++
		begin := time.Now()
		g := &protocolGroup{name: fmt.Sprint("group", scenarios), cluster: cluster, commands: commands, client: client}
		if failure := g.run(ctx, scenario); failure != nil {
			fmt.Fprintf(out, "%s, %s: FAILED: %v\n%s", client, title, failure, g.logs)
			err = fmt.Errorf("%s, %s: failed", client, title)
			return
		}
		fmt.Fprintf(out, "%s, %s: ok, %d records, %d assignment changes, %.1f s\n",
			client, title, len(g.ledger.received), len(g.ledger.changes), time.Since(begin).Seconds())
	}
	for _, name := range cfg.clients {
		play(name, "uniform and a regex, with kills", survivesKills)
		play(name, "range and static members", keepsStaticAssignments)
	}
	if commands["java"] != nil {
		play("java", "from the classic protocol and back", migrates)
	}
	if len(cfg.clients) > 1 {
		play(cfg.clients[0], "in one group with the other clients", func(g *protocolGroup) error { return mixes(g, cfg.clients) })
	}
	return err
}

// protocolStep is a part of a scenario. After each, the group must settle.
type protocolStep struct {
	name string
	do   func() error
	// check, if not nil, runs once the group has settled.
	check func() error
}

func survivesKills(g *protocolGroup) error {
	join := func(name string) error { return g.join(name, "^"+g.name+"-.*", consumerProtocol) }
	var revoked, coordinator int
	// revokes checks how many partitions the members have given up since its previous call.
	revokes := func(want int) func() error {
		return func() error {
			before := revoked
			if revoked = g.ledger.revocations("a", "b", "c"); want >= 0 && revoked-before != want {
				return fmt.Errorf("%d partitions were revoked, want %d", revoked-before, want)
			}
			return g.checkDescription("consumer", "uniform")
		}
	}
	const anyNumber = -1
	return g.play([]protocolStep{
		{"two members join", func() error { return errors.Join(g.addTopic("one"), join("a"), join("b")) }, revokes(anyNumber)},
		{"a third joins", func() error { return join("c") }, revokes(protocolPartitions / 3)},
		{"a new topic matches the regex", func() error { return g.addTopic("two") }, revokes(0)},
		{"the coordinator is killed", func() (err error) {
			if coordinator, err = g.coordinator(); err != nil {
				return err
			}
			return g.cluster.Node(coordinator).Kill()
		}, revokes(0)},
		{"it restarts", func() error { return g.restartNode(coordinator) }, revokes(0)},
		// Only the killed member's own partitions move.
		{"a member is killed", func() error { return g.kill("b") }, revokes(2 * protocolPartitions / 3)},
		{"it restarts", func() error { return join("b2") }, revokes(2 * protocolPartitions / 3)},
		{"a member leaves", func() error { return g.leave("a") }, revokes(2 * protocolPartitions / 3)},
		{"the others leave, and a new member resumes", func() error {
			return errors.Join(g.leave("b2"), g.leave("c"), join("d"))
		}, nil},
	})
}

func keepsStaticAssignments(g *protocolGroup) error {
	// A static member keeps its assignment for one session, which must cover the start of a JVM.
	if err := g.setSessionTimeout(settleTimeout); err != nil {
		return err
	}

	join := func(name, instance string) error {
		return g.join(name, g.name+"-one,"+g.name+"-two", consumerProtocol, "group.remote.assignor=range", "group.instance.id="+instance)
	}
	hasFirstHalves := func(name string) error {
		owned := g.ledger.owned(name)
		if slices.ContainsFunc(owned, func(p topicPartition) bool { return p.partition >= protocolPartitions/2 }) {
			return fmt.Errorf("%s has %v, want the first half of each topic", name, owned)
		}
		return g.checkDescription("consumer", "range")
	}
	var changes int
	undisturbed := func() int { return g.ledger.revocations("b") + len(g.ledger.owned("b")) }
	return g.play([]protocolStep{
		{"two members join", func() error {
			return errors.Join(g.addTopic("one"), g.addTopic("two"), join("b", "instance-2"), join("a", "instance-1"))
		}, func() error {
			changes = undisturbed()
			return hasFirstHalves("a")
		}},
		{"one restarts", func() error { return errors.Join(g.leave("a"), join("a2", "instance-1")) }, func() error {
			if undisturbed() != changes {
				return errors.New("the restart changed the assignment of the other member")
			}
			return hasFirstHalves("a2")
		}},
	})
}

// migrates replaces the members one by one, as a rolling restart of an application does.
func migrates(g *protocolGroup) error {
	classic := []string{"group.protocol=classic", "heartbeat.interval.ms=500"}
	join := func(name string, properties ...string) error { return g.join(name, g.name+"-one", properties...) }
	replace := func(old, name string, properties ...string) func() error {
		return func() error { return errors.Join(g.leave(old), join(name, properties...)) }
	}
	is := func(groupType, assignor string) func() error {
		return func() error { return g.checkDescription(groupType, assignor) }
	}
	cooperative := append(slices.Clone(classic), "partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor")
	return g.play([]protocolStep{
		{"two classic members join", func() error {
			return errors.Join(g.addTopic("one"), join("a", classic...), join("b", classic...))
		}, is("classic", "range")},
		{"one is upgraded", replace("a", "a2", consumerProtocol), is("consumer", "uniform")},
		{"the coordinator is killed and restarts", func() error {
			node, err := g.coordinator()
			if err != nil {
				return err
			}
			return errors.Join(g.cluster.Node(node).Kill(), g.restartNode(node))
		}, is("consumer", "uniform")},
		{"the other is upgraded", replace("b", "b2", consumerProtocol), is("consumer", "uniform")},
		{"one is downgraded", replace("a2", "a3", cooperative...), is("consumer", "uniform")},
		{"the other is downgraded", replace("b2", "b3", cooperative...), is("classic", "cooperative-sticky")},
	})
}

func mixes(g *protocolGroup, clients []string) error {
	return g.play([]protocolStep{{"one member of each client joins", func() error {
		err := g.addTopic("one")
		for _, g.client = range clients {
			err = errors.Join(err, g.join(g.client, g.name+"-one", consumerProtocol))
		}
		return err
	}, func() error { return g.checkDescription("consumer", "uniform") }}})
}
