package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	nodes     = 3
	topicName = "bench"
	// settleWithin bounds a start, and how long all may take to be as a measure wants it.
	settleTimeout = 2 * time.Minute
	// settleEvery is how often that is looked at.
	pollInterval = 20 * time.Millisecond
	// nobody is the node that is away when all are there.
	noNode = -1
)

// state is in what condition the cluster is.
type state string

const (
	healthy state = "all three"
	dead    state = "one dead"
	frozen  state = "one frozen"
)

// pace is one run.
type benchmark struct {
	cfg   config
	out   io.Writer
	nodes *brokerproc.Cluster
	topic rawclient.Topic
	load  *load
	dir   string
	block []byte
	found pairs
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp(cfg.dir, "oncemq-bench-cluster-")
	if err != nil {
		return fmt.Errorf("make a working directory: %w", err)
	}
	p := &benchmark{cfg: cfg, out: out, dir: dir, block: make([]byte, cfg.batch)}
	defer func() {
		if p.load != nil {
			p.load.close()
		}
		if p.nodes != nil {
			err = errors.Join(err, p.nodes.Close())
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	if err := p.prepare(ctx); err != nil {
		return err
	}
	if cfg.follower.on {
		return p.runFollower(ctx)
	}
	for round := range cfg.rounds {
		for _, s := range []state{dead, frozen} {
			if err := p.pair(ctx, s, round%nodes); err != nil {
				return fmt.Errorf("round %d, %s: %w", round+1, s, err)
			}
		}
	}
	fmt.Fprint(out, p.found.table(cfg))
	return p.found.checkLimits(cfg.limits)
}

// prepare builds and starts the nodes, and makes topic and producers.
func (p *benchmark) prepare(ctx context.Context) error {
	_, _ = rand.Read(p.block) // it never fails
	binary, err := runner.Binary(ctx, p.cfg.binary, p.dir)
	if err != nil {
		return err
	}
	fmt.Fprintf(p.out, "%d rounds; %d partitions of %d replicas, %d producers, batches of up to %d bytes, records of %d bytes; in %s\n",
		p.cfg.rounds, p.cfg.partitions, nodes, p.cfg.producers, p.cfg.batch, p.cfg.record, p.dir)
	cluster := brokerproc.ClusterConfig{Binary: binary, Dir: filepath.Join(p.dir, "data"), Nodes: nodes}
	if p.cfg.follower.on { // leadership moves only when that is asked for, and "in sync" means level within the last second
		cluster.Set = []string{"auto.leader.rebalance.enable=false", "replica.lag.time.max.ms=1000"}
	}
	p.nodes, err = brokerproc.StartCluster(cluster)
	if err != nil {
		return err
	}
	within, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	if _, err := p.nodes.AwaitReady(within); err != nil {
		return err
	}
	conn, closeConn, err := harness.DialTo(within, p.nodes.Addr(0), settleTimeout)
	if err != nil {
		return err
	}
	defer closeConn()
	if p.topic, err = conn.CreateReplicatedTopic(topicName, int32(p.cfg.partitions), nodes, nil); err != nil {
		return err
	}
	p.load, err = newLoad(p.cfg, p.nodes.Addrs(), p.block[:p.cfg.record])
	return err
}

// pair measures the bare disk, the whole cluster, and the cluster without a node, which then comes back.
func (p *benchmark) pair(ctx context.Context, s state, victim int) (err error) {
	found := pair{state: s}
	if found.independent, found.quorum, err = rawRates(ctx, p.dir, p.block, p.cfg.duration); err != nil {
		return fmt.Errorf("the bare disk: %w", err)
	}
	fmt.Fprintf(p.out, "bare: alone %s, together %s\n", mib(found.independent), mib(found.quorum))
	if found.whole, err = p.measure(ctx, healthy, noNode); err != nil {
		return err
	}
	node, restore := p.nodes.Node(victim), func() error { return p.nodes.Start(victim) }
	if s == dead {
		err = node.Kill()
	} else {
		err, restore = node.Pause(), node.Resume
	}
	if err != nil {
		return err
	}
	if found.degraded, err = p.measure(ctx, s, victim); err != nil {
		return err
	}
	p.found = append(p.found, found)
	return restore()
}

// measure takes throughput and latency of one state, once it is steady.
func (p *benchmark) measure(ctx context.Context, s state, down int) (m measured, err error) {
	if err := p.settle(ctx, down); err != nil {
		return m, err
	}
	warmUp := p.cfg.duration / 5
	if err := p.load.measureThroughput(ctx, warmUp, p.cfg.duration, func() (usage, error) { return p.usage(down) }, &m); err != nil {
		return m, err
	}
	if err := p.settle(ctx, down); err != nil { // followers that fell behind have caught up
		return m, err
	}
	latencies, lateness, err := p.load.measureLatency(ctx, p.cfg.rate, warmUp, p.cfg.duration)
	m.p50, m.p99, m.worst = percentile(latencies, 50), percentile(latencies, 99), percentile(latencies, 100)
	m.late = percentile(lateness, 99)
	fmt.Fprintf(p.out, "%s: %v\n", s, m)
	return m, err
}

// settle waits until all nodes but the one that is away say that one of them leads each partition and that their replicas are
// in sync, and until each producer has written to each partition. When nobody is away, the preferred replicas are to lead.
func (p *benchmark) settle(ctx context.Context, down int) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for node := range nodes {
		if node == down {
			continue
		}
		if _, err := p.nodes.Node(node).AwaitReady(ctx); err != nil {
			return err
		}
		for {
			why, err := p.unsettled(ctx, node, down)
			if err == nil && why == "" {
				break
			}
			if err := sleep(ctx, pollInterval); err != nil {
				return fmt.Errorf("wait for node %d: %w, %s", node+1, err, why)
			}
		}
	}
	return p.load.prime(ctx)
}

// unsettled says what a node says that is not as settle wants it; "": nothing.
func (p *benchmark) unsettled(ctx context.Context, node, down int) (string, error) {
	conn, closeConn, err := harness.DialTo(ctx, p.nodes.Addr(node), requestTimeout)
	if err != nil {
		return "", err
	}
	defer closeConn()
	resp, err := conn.Metadata(topicName)
	if err != nil {
		return "", err
	}
	there := make(map[int32]bool) // one that is away is named until the others miss it
	for _, b := range resp.Brokers {
		there[b.NodeID] = down == noNode || fmt.Sprintf("%s:%d", b.Host, b.Port) != p.nodes.Addr(down)
	}
	for _, t := range resp.Topics {
		for _, part := range t.Partitions {
			live := slices.DeleteFunc(slices.Clone(part.Replicas), func(id int32) bool { return down != noNode && !there[id] })
			switch {
			case !slices.Contains(live, part.Leader):
				return fmt.Sprintf("partition %d is led by %d", part.Partition, part.Leader), nil
			case slices.ContainsFunc(live, func(id int32) bool { return !slices.Contains(part.ISR, id) }):
				return fmt.Sprintf("of partition %d only %v are in sync", part.Partition, part.ISR), nil
			case down == noNode && part.Leader != part.Replicas[0]:
				err := conn.ElectPreferredLeader(p.topic, part.Partition)
				return fmt.Sprintf("partition %d is led by %d, not by %d: %v", part.Partition, part.Leader, part.Replicas[0], err), nil
			}
		}
	}
	return "", nil
}
