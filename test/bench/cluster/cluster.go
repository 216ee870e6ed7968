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
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	nodes     = 3
	topicName = "bench"
	// settleTimeout limits startup and each wait for the cluster to reach the state to be measured.
	settleTimeout = 2 * time.Minute
	// pollInterval is the time between checks of that state.
	pollInterval = 20 * time.Millisecond
	// noNode means that no node is down.
	noNode = -1
)

// state is the condition of the cluster during a measurement.
type state string

const (
	healthy state = "all three"
	dead    state = "one dead"
	frozen  state = "one frozen"
)

// benchmark is one run.
type benchmark struct {
	cfg   config
	out   io.Writer
	nodes *brokerproc.Cluster
	topic rawclient.Topic
	load  *bench.Session
	dir   string
	block []byte
	found pairs
}

func run(ctx context.Context, cfg config, out io.Writer) (err error) {
	dir, err := os.MkdirTemp(cfg.dir, "oncemq-bench-cluster-")
	if err != nil {
		return fmt.Errorf("create working directory: %w", err)
	}
	p := &benchmark{cfg: cfg, out: out, dir: dir, block: make([]byte, cfg.batch)}
	defer func() {
		if p.load != nil {
			err = errors.Join(err, p.load.Close(ctx))
		}
		if p.nodes != nil {
			err = errors.Join(err, p.nodes.Close())
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	if err := p.startNodes(ctx); err != nil {
		return err
	}
	if cfg.idle {
		fmt.Fprintf(out, "%d idle partitions of %d replicas, ulimit -n %d; in %s\n", cfg.partitions, nodes, idleFileLimit, dir)
		return p.runIdle(ctx)
	}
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

// startNodes builds and starts the nodes.
func (p *benchmark) startNodes(ctx context.Context) error {
	binary, err := runner.Binary(ctx, p.cfg.binary, p.dir)
	if err != nil {
		return err
	}
	cluster := brokerproc.ClusterConfig{Binary: binary, Dir: filepath.Join(p.dir, "data"), Nodes: nodes}
	if p.cfg.follower.on {
		// move leadership only on request, and drop a replica from the ISR after one second of lag
		cluster.Set = []string{"auto.leader.rebalance.enable=false", "replica.lag.time.max.ms=1000"}
	}
	if p.cfg.idle {
		cluster.Wrapper = func(int) []string {
			return []string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, idleFileLimit), "sh"}
		}
	}
	if p.nodes, err = brokerproc.StartCluster(cluster); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	_, err = p.nodes.AwaitReady(ctx)
	return err
}

// prepare creates the topic and the producers.
func (p *benchmark) prepare(ctx context.Context) error {
	_, _ = rand.Read(p.block) // never fails
	fmt.Fprintf(p.out, "%d rounds; %d partitions of %d replicas, %d producers, batches of up to %d bytes, records of %d bytes; in %s\n",
		p.cfg.rounds, p.cfg.partitions, nodes, p.cfg.producers, p.cfg.batch, p.cfg.record, p.dir)
	if err := p.createTopic(ctx); err != nil {
		return err
	}
	return p.connect(ctx)
}

// createTopic returns when every partition has a leader.
func (p *benchmark) createTopic(ctx context.Context) error {
	conn, closeConn, err := harness.DialTo(ctx, p.nodes.Addr(0), settleTimeout)
	if err != nil {
		return err
	}
	defer closeConn()
	p.topic, err = conn.CreateReplicatedTopic(topicName, int32(p.cfg.partitions), nodes, nil)
	return err
}

// pair measures the raw disk, the healthy cluster, and the cluster with one node down. It then
// restores the node.
func (p *benchmark) pair(ctx context.Context, s state, victim int) (err error) {
	found := pair{state: s}
	if found.independent, found.quorum, err = rawRates(ctx, p.dir, p.block, p.cfg.duration); err != nil {
		return fmt.Errorf("raw disk: %w", err)
	}
	fmt.Fprintf(p.out, "raw disk: independent %s, quorum %s\n", mib(found.independent), mib(found.quorum))
	if found.healthy, err = p.measure(ctx, healthy, noNode); err != nil {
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

// measure waits for a steady state and measures its throughput and latency.
func (p *benchmark) measure(ctx context.Context, s state, down int) (m measured, err error) {
	if err := p.settle(ctx, down); err != nil {
		return m, err
	}
	if m, err = p.measureThroughput(ctx, down); err != nil {
		return m, err
	}
	if err := p.settle(ctx, down); err != nil { // let lagging followers catch up
		return m, err
	}
	err = p.measureLatency(ctx, &m)
	fmt.Fprintf(p.out, "%s: %v\n", s, m)
	return m, err
}

// settle waits until all live nodes report a live leader and all live replicas in sync for each
// partition, and until each producer has written to each partition. If no node is down, the
// preferred replicas must lead.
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
	return p.load.Prime(ctx)
}

// unsettled returns why a node's metadata does not satisfy settle, or "".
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
	there := make(map[int32]bool) // a down node stays listed until the others notice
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
				return fmt.Sprintf("partition %d has ISR %v", part.Partition, part.ISR), nil
			case down == noNode && part.Leader != part.Replicas[0]:
				err := conn.ElectPreferredLeader(p.topic, part.Partition)
				return fmt.Sprintf("partition %d is led by %d, not by %d: %v", part.Partition, part.Leader, part.Replicas[0], err), nil
			}
		}
	}
	return "", nil
}
