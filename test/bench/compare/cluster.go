//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	replicas = 3
	// noNode means that no node is down.
	noNode = -1
	// requestTimeout is how long a client waits for a node that may be frozen.
	requestTimeout = 2 * time.Second

	healthy, degraded = "healthy", "degraded"
)

// replicated is three nodes with a topic of three replicas, and the flags that describe its load.
type replicated struct {
	partitions, producers  int
	batchBytes, valueBytes int

	*session
	values values
	nodes  *nodes
	topic  rawclient.Topic
	load   *bench.Session
}

func (p *replicated) defineLoad(flags *flag.FlagSet) {
	runner.Between(flags, &p.producers, "producers", 4, 1, 64, "concurrent producers")
	runner.Between(flags, &p.batchBytes, "batch", 16<<10, 1<<10, mib, "maximum batch size and raw block size in bytes")
	runner.Between(flags, &p.valueBytes, "record", 1000, 1, mib/2, "record value size in bytes, at most half of --batch")
}

// clusterRows compares three nodes with the raw disk, and the cluster with one dead or frozen node
// with the healthy one. This is the steady state; test/chaos/cluster measures failover time. A round
// of both rows takes about a minute, and 10 s of load take 2 GiB of disk.
//
// The raw disk is three files with an fdatasync for each batch, whereas the nodes sync all batches
// in flight together. Each replica writes each value, so the cluster's throughput counts three times.
func clusterRows(flags *flag.FlagSet) (all []row) {
	p := new(replicated)
	p.defineLoad(flags)
	runner.Between(flags, &p.partitions, "partitions", 8, 1, 10_000, "partitions")
	var rate int
	runner.Between(flags, &rate, "rate", 1000, 1, 100_000, "records per second whose latency is measured")
	total := func(v values) float64 { return replicas * pairedRatio(throughput, healthy, rawDisk)(v) }
	for _, fault := range []string{"dead", "frozen"} {
		rounds := func(ctx context.Context) error {
			for round := range p.cfg.rounds {
				if err := p.round(ctx, round%replicas, fault == "frozen", rate); err != nil {
					return fmt.Errorf("round %d: %w", round+1, err)
				}
			}
			return nil
		}
		all = append(all, row{name: fault, title: "three nodes, one of them " + fault, measure: p.underLoad(rounds), targets: []target{
			atLeast("throughput of all replicas", total, 0.6, "× raw disk"),
			atLeast("degraded throughput", pairedRatio(throughput, degraded, healthy), 0.9, "× healthy"),
			atMost("degraded p99", pairedRatio(p99, degraded, healthy), 2, "× healthy")}})
	}
	return all
}

// underLoad returns a row's measure that starts nodes with the given settings, creates the topic,
// connects the producers and calls run.
func (p *replicated) underLoad(run func(context.Context) error, set ...string) func(*session, context.Context, values) error {
	return func(s *session, ctx context.Context, v values) error {
		if p.valueBytes > p.batchBytes/2 {
			return errors.New("--record must be at most half of --batch")
		}
		return s.withTopic(ctx, clusterOf(replicas, set...), p.partitions, nil, func(n *nodes, topic rawclient.Topic) (err error) {
			p.session, p.values, p.nodes, p.topic = s, v, n, topic
			cfg := bench.Defaults()
			cfg.Brokers, cfg.Topic, cfg.Timeout = n.Addrs(), topicName, waitTimeout
			cfg.Producers, cfg.RecordBytes, cfg.BatchBytes = p.producers, p.valueBytes, p.batchBytes
			cfg.ClientOptions = []kgo.Opt{ // give up on a frozen node soon
				kgo.ProduceRequestTimeout(requestTimeout), kgo.RequestTimeoutOverhead(time.Second), kgo.DialTimeout(requestTimeout),
			}
			if p.load, err = bench.Open(ctx, cfg); err != nil {
				return err
			}
			return errors.Join(run(ctx), p.load.Close(ctx))
		})
	}
}

// round measures the raw disk, the healthy cluster, and the cluster with one node killed or frozen.
// It then restores the node.
func (p *replicated) round(ctx context.Context, victim int, freeze bool, rate int) error {
	raw, err := rawRate(ctx, p.dir, replicas, p.batchBytes, 0, p.cfg.duration)
	if err != nil {
		return fmt.Errorf("raw disk: %w", err)
	}
	p.record(p.values, rawDisk, raw)
	if err := p.measureState(ctx, healthy, noNode, rate); err != nil {
		return err
	}
	node := p.nodes.Node(victim)
	fail, restore := node.Kill, func() error { return p.nodes.Start(victim) }
	if freeze {
		fail, restore = node.Pause, node.Resume
	}
	if err := fail(); err != nil {
		return err
	}
	return errors.Join(p.measureState(ctx, degraded, victim, rate), restore())
}

// measureState waits for a steady state, and measures its throughput and then its latency at a
// fixed rate. If much of the latency is "sent late", the machine was too busy for a valid result.
func (p *replicated) measureState(ctx context.Context, subject string, down, rate int) error {
	if err := p.settle(ctx, down); err != nil {
		return err
	}
	got, err := p.flatOut(ctx, down)
	if err != nil {
		return err
	}
	if err := p.settle(ctx, down); err != nil { // let lagging followers catch up
		return err
	}
	r, err := p.load.Measure(ctx, bench.Load{Rate: rate, Warmup: p.cfg.duration / 5, Duration: p.cfg.duration})
	if err != nil {
		return err
	}
	l := r.Produce.Latency
	maps.Copy(got, sample{p50: l.P50Ms, p99: l.P99Ms, "max, ms": l.MaxMs, "sent late p99, ms": r.SendDelay.P99Ms})
	p.record(p.values, subject, got)
	return nil
}

// flatOut produces at full speed, with four batches in flight per producer and partition.
func (p *replicated) flatOut(ctx context.Context, down int) (sample, error) {
	r, err := p.load.Measure(ctx, bench.Load{
		InFlight: 4 * p.partitions * (p.batchBytes / p.valueBytes),
		Warmup:   p.cfg.duration / 5, Duration: p.cfg.duration, PIDs: p.pids(down),
	})
	if err != nil {
		return nil, err
	}
	return sample{
		throughput: r.Produce.MiBPerSecond, "batch, bytes": r.Produce.MeanBatchBytes,
		cpuPerGiB: r.Brokers.CPUSecondsPerGiB, clientCPU: r.Generator.CPUSecondsPerGiB,
	}, nil
}

// pids returns the processes of the nodes other than down.
func (p *replicated) pids(down int) (pids []int) {
	for node := range replicas {
		if node != down {
			pids = append(pids, p.nodes.Node(node).PID())
		}
	}
	return pids
}

// settle waits until all live nodes report a live leader and all live replicas in sync for each
// partition, and until each producer has written to each partition. If no node is down, the
// preferred replicas must lead.
func (p *replicated) settle(ctx context.Context, down int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for node := range replicas {
		if node == down {
			continue
		}
		if _, err := p.nodes.Node(node).AwaitReady(ctx); err != nil {
			return err
		}
		var why error
		err := await(ctx, fmt.Sprint("node ", node+1), pollInterval, func() (bool, error) {
			why = p.checkSettled(node, down)
			return why == nil, nil
		})
		if err != nil {
			return errors.Join(err, why)
		}
	}
	return p.load.Prime(ctx)
}

// checkSettled fails if a node's metadata does not satisfy settle.
func (p *replicated) checkSettled(node, down int) error {
	partitions, err := p.describe(node)
	for _, part := range partitions {
		live := slices.DeleteFunc(part.Replicas, func(id int32) bool { return int(id) == down+1 })
		switch {
		case !slices.Contains(live, part.Leader):
			return fmt.Errorf("partition %d is led by %d", part.Partition, part.Leader)
		case slices.ContainsFunc(live, func(id int32) bool { return !slices.Contains(part.ISR, id) }):
			return fmt.Errorf("partition %d has ISR %v", part.Partition, part.ISR)
		case down == noNode && part.Leader != live[0]:
			err := p.at(node).ask(func(conn *rawclient.Client) error { return conn.ElectPreferredLeader(p.topic, part.Partition) })
			return errors.Join(fmt.Errorf("partition %d is led by %d, not by %d", part.Partition, part.Leader, live[0]), err)
		}
	}
	return err
}

// describe returns a node's metadata of all partitions.
func (p *replicated) describe(node int) ([]partitionInfo, error) {
	return p.at(node).partitions(topicName, p.partitions)
}

func (p *replicated) at(node int) endpoint { return p.nodes.endpoint().node(node) }
