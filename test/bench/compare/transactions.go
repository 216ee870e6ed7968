//go:build linux

package main

import (
	"context"
	"flag"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The measures of the suite transactions.
const (
	endP50                 = "EndTxn p50, ms"
	inProduces, endRatio   = "p50, × produce", "EndTxn, × produce"
	committedCPU, usualCPU = "read_committed, µs/fetch", "read_uncommitted, µs/fetch"
	extraCPU               = "extra CPU, %"
)

// The subjects of the row rounds, by where the coordinators are.
const onLeader, elsewhere = "same node", "other node"

// txnSettings are for both brokers. Leaders stay where they are, and each node coordinates some
// IDs.
var txnSettings = []string{"auto.leader.rebalance.enable=false", "transaction.state.log.num.partitions=9", "offsets.topic.num.partitions=9"}

// transactionsRows measures transactions against a plain produce. docs/design/benchmarks.md has the
// method.
func transactionsRows(*flag.FlagSet) []row {
	const produces = "× produce"
	targets := []target{
		atMost("EndTxn", medianOf(newProtocol.on(oncemq), endRatio), 1.5, produces),
		atMost("transaction", medianOf(newProtocol.on(oncemq), inProduces), 4, produces),
		atMost("EndTxn, old protocol", medianOf(oldProtocol.on(oncemq), endRatio), 1.5, produces),
		atMost("transaction, old protocol", medianOf(oldProtocol.on(oncemq), inProduces), 4, produces),
		atMost("CPU of read_committed", medianOf(fetchOn(oncemq), extraCPU), 2, "% more"),
	}
	return []row{
		{name: "three", title: "three nodes, and Kafka", measure: (*session).transactionsOnThree, targets: targets},
		{name: "one", title: "one node", targets: targets, measure: func(s *session, ctx context.Context, v values) error {
			return s.withTransactions(ctx, clusterOf(1, txnSettings...), func(n *nodes) error {
				return s.compareTransactions(ctx, v, txnBroker{oncemq, n.endpoint(), s.cfg.duration})
			})
		}},
		// Half a round more allows for CPU time, and still finds an additional round.
		{name: "rounds", title: "30 ms round trip", measure: (*session).transactionRounds, targets: []target{
			atMost("transaction", medianOf(newProtocol.on(onLeader), inProduces), 3.5, produces),
			atMost("with offsets", medianOf(newWithOffsets.on(onLeader), inProduces), 5.5, produces)}},
	}
}

// withTransactions is withNodes for a cluster with transactions.enable.
func (s *session) withTransactions(ctx context.Context, cfg brokerproc.ClusterConfig, f func(*nodes) error) error {
	return s.withNodes(ctx, cfg, func(n *nodes) error {
		if err := brokerproc.EnableTransactions(ctx, n.Addrs()...); err != nil {
			return err
		}
		return f(n)
	})
}

func (s *session) transactionsOnThree(ctx context.Context, v values) error {
	return s.withKafkaNodes(ctx, replicas, txnSettings, func(theirs endpoint) error {
		return s.withTransactions(ctx, clusterOf(replicas, txnSettings...), func(n *nodes) error {
			return s.compareTransactions(ctx, v, txnBroker{kafka, theirs, s.cfg.warmup}, txnBroker{oncemq, n.endpoint(), s.cfg.duration})
		})
	})
}

// txnBroker is a cluster of either kind that accepts transactions.
type txnBroker struct {
	name string
	endpoint
	warmup time.Duration
}

// compareTransactions measures the latencies, and then the fetches, of brokers that take turns.
func (s *session) compareTransactions(ctx context.Context, v values, brokers ...txnBroker) error {
	var latencies, fetches []contender
	for _, b := range brokers {
		p, err := b.newPartition(ctx, topicName)
		if err != nil {
			return err
		}
		fmt.Fprintf(s.out, "  warming up %s for %v\n", b.name, b.warmup)
		if _, err := p.latencies(ctx, true, b.warmup/time.Duration(len(txnLoads))); err != nil {
			return fmt.Errorf("warm up %s: %w", b.name, err)
		}
		latencies = append(latencies, s.latencyContender(ctx, v, b.name, p, true))
	}
	if err := s.alternate(ctx, v, latencies...); err != nil {
		return err
	}
	for _, b := range brokers {
		p, err := b.newPartition(ctx, "committed")
		if err == nil {
			err = p.writeTransactions(ctx)
		}
		if err == nil { // the warm-up
			_, err = p.isolationCost(ctx, max(s.cfg.duration, b.warmup/10))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", b.name, err)
		}
		fetches = append(fetches, contender{fetchOn(b.name), func() (sample, error) { return p.isolationCost(ctx, 4*s.cfg.duration) }})
	}
	return s.alternate(ctx, v, fetches...)
}

// latencyContender runs all txnLoads. The plain produce is its own result, and it records the
// others.
func (s *session) latencyContender(ctx context.Context, v values, subject string, p benchPartition, remote bool) contender {
	return contender{plainProduce.on(subject), func() (sample, error) {
		got, err := p.latencies(ctx, remote, s.cfg.duration)
		if err != nil {
			return nil, err
		}
		unit := got[plainProduce][p50]
		for _, l := range txnLoads[1:] {
			got[l][inProduces], got[l][endRatio] = got[l][p50]/unit, got[l][endP50]/unit
			s.record(v, l.on(subject), got[l])
		}
		return got[plainProduce], nil
	}}
}

// transactionRounds counts sequential replication rounds. With delayed links a produce takes one
// round trip and little else, so a latency in produces is a number of round trips.
func (s *session) transactionRounds(ctx context.Context, v values) error {
	return s.withTransactions(ctx, linkedNodes(txnSettings...), func(n *nodes) error {
		p, err := n.endpoint().newPartition(ctx, topicName)
		if err == nil { // creates the internal topics
			_, err = p.latencies(ctx, true, 0)
		}
		if err != nil {
			return err
		}
		setRoundTrip(n.Links, replicas, longTrip)
		once := *s // a delay hardly varies
		once.cfg.rounds = 1
		return once.alternate(ctx, v, s.latencyContender(ctx, v, onLeader, p, false), s.latencyContender(ctx, v, elsewhere, p, true))
	})
}

// benchPartition is the only partition of a topic, with a replica on every node.
type benchPartition struct {
	cluster, leader endpoint
	leaderID        int32
	topic           rawclient.Topic
}

func (e endpoint) newPartition(ctx context.Context, name string) (p benchPartition, err error) {
	if p.topic, err = e.createTopic(ctx, name, 1, nil); err != nil {
		return p, err
	}
	part, err := e.firstPartition(name)
	if err != nil {
		return p, err
	}
	p.cluster, p.leader, p.leaderID = e, e.node(int(part.Leader)-1), part.Leader
	return p, nil
}
