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
	topicName = "pace"
	// settleWithin bounds a start, and how long all may take to be as a measure wants it.
	settleWithin = 2 * time.Minute
	// settleEvery is how often that is looked at.
	settleEvery = 20 * time.Millisecond
	// nobody is the node that is away when all are there.
	nobody = -1
)

// state is in what condition the cluster is.
type state string

const (
	healthy state = "all three"
	dead    state = "one dead"
	frozen  state = "one frozen"
)

// pace is one run.
type pace struct {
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
	dir, err := os.MkdirTemp(cfg.dir, "oncemq-pace-")
	if err != nil {
		return fmt.Errorf("make a working directory: %w", err)
	}
	p := &pace{cfg: cfg, out: out, dir: dir, block: make([]byte, cfg.batch)}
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
		return p.troubleFollower(ctx)
	}
	for round := range cfg.rounds {
		for _, s := range []state{dead, frozen} {
			if err := p.pair(ctx, s, round%nodes); err != nil {
				return fmt.Errorf("round %d, %s: %w", round+1, s, err)
			}
		}
	}
	fmt.Fprint(out, p.found.table(cfg))
	return p.found.judge(cfg.bounds)
}

// prepare builds and starts the nodes, and makes topic and producers.
func (p *pace) prepare(ctx context.Context) error {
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
	within, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	if _, err := p.nodes.AwaitReady(within); err != nil {
		return err
	}
	conn, hangUp, err := harness.DialTo(within, p.nodes.Addr(0), settleWithin)
	if err != nil {
		return err
	}
	defer hangUp()
	if p.topic, err = conn.CreateReplicatedTopic(topicName, int32(p.cfg.partitions), nodes, nil); err != nil {
		return err
	}
	p.load, err = newLoad(p.cfg, p.nodes.Addrs(), p.block[:p.cfg.record])
	return err
}

// pair measures the bare disk, the whole cluster, and the cluster without a node, which then comes back.
func (p *pace) pair(ctx context.Context, s state, victim int) (err error) {
	found := pair{state: s}
	if found.alone, found.together, err = rawRates(ctx, p.dir, p.block, p.cfg.duration); err != nil {
		return fmt.Errorf("the bare disk: %w", err)
	}
	fmt.Fprintf(p.out, "bare: alone %s, together %s\n", mib(found.alone), mib(found.together))
	if found.whole, err = p.measure(ctx, healthy, nobody); err != nil {
		return err
	}
	node, bringBack := p.nodes.Node(victim), func() error { return p.nodes.Start(victim) }
	if s == dead {
		err = node.Kill()
	} else {
		err, bringBack = node.Pause(), node.Resume
	}
	if err != nil {
		return err
	}
	if found.hurt, err = p.measure(ctx, s, victim); err != nil {
		return err
	}
	p.found = append(p.found, found)
	return bringBack()
}

// measure takes throughput and latency of one state, once it is steady.
func (p *pace) measure(ctx context.Context, s state, away int) (m measured, err error) {
	if err := p.settle(ctx, away); err != nil {
		return m, err
	}
	warmUp := p.cfg.duration / 5
	if err := p.load.flood(ctx, warmUp, p.cfg.duration, func() (usage, error) { return p.usage(away) }, &m); err != nil {
		return m, err
	}
	if err := p.settle(ctx, away); err != nil { // followers that fell behind have caught up
		return m, err
	}
	latencies, lateness, err := p.load.trickle(ctx, p.cfg.rate, warmUp, p.cfg.duration)
	m.p50, m.p99, m.worst = percentile(latencies, 50), percentile(latencies, 99), percentile(latencies, 100)
	m.late = percentile(lateness, 99)
	fmt.Fprintf(p.out, "%s: %v\n", s, m)
	return m, err
}

// settle waits until all nodes but the one that is away say that one of them leads each partition and that their replicas are
// in sync, and until each producer has written to each partition. When nobody is away, the preferred replicas are to lead.
func (p *pace) settle(ctx context.Context, away int) error {
	ctx, cancel := context.WithTimeout(ctx, settleWithin)
	defer cancel()
	for node := range nodes {
		if node == away {
			continue
		}
		if _, err := p.nodes.Node(node).AwaitReady(ctx); err != nil {
			return err
		}
		for {
			why, err := p.unsettled(ctx, node, away)
			if err == nil && why == "" {
				break
			}
			if err := sleep(ctx, settleEvery); err != nil {
				return fmt.Errorf("wait for node %d: %w, %s", node+1, err, why)
			}
		}
	}
	return p.load.prime(ctx)
}

// unsettled says what a node says that is not as settle wants it; "": nothing.
func (p *pace) unsettled(ctx context.Context, node, away int) (string, error) {
	conn, hangUp, err := harness.DialTo(ctx, p.nodes.Addr(node), answerWithin)
	if err != nil {
		return "", err
	}
	defer hangUp()
	answer, err := conn.Metadata(topicName)
	if err != nil {
		return "", err
	}
	there := make(map[int32]bool) // one that is away is named until the others miss it
	for _, b := range answer.Brokers {
		there[b.NodeID] = away == nobody || fmt.Sprintf("%s:%d", b.Host, b.Port) != p.nodes.Addr(away)
	}
	for _, t := range answer.Topics {
		for _, part := range t.Partitions {
			live := slices.DeleteFunc(slices.Clone(part.Replicas), func(id int32) bool { return away != nobody && !there[id] })
			switch {
			case !slices.Contains(live, part.Leader):
				return fmt.Sprintf("partition %d is led by %d", part.Partition, part.Leader), nil
			case slices.ContainsFunc(live, func(id int32) bool { return !slices.Contains(part.ISR, id) }):
				return fmt.Sprintf("of partition %d only %v are in sync", part.Partition, part.ISR), nil
			case away == nobody && part.Leader != part.Replicas[0]:
				err := conn.ElectPreferredLeader(p.topic, part.Partition)
				return fmt.Sprintf("partition %d is led by %d, not by %d: %v", part.Partition, part.Leader, part.Replicas[0], err), nil
			}
		}
	}
	return "", nil
}
