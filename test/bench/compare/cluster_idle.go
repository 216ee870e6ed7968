//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/test/internal/runner"
)

const (
	creation, failover = "creation", "failover"
	// idleFileLimit is the nodes' open file limit.
	idleFileLimit = 20_000
	// quietTime lets the partitions fall asleep and close their files.
	quietTime = 30 * time.Second
)

// idleRows measures what idle partitions cost, and how long their creation and failover take. That
// takes about four minutes. The targets are meant for 10,000 partitions on two cores.
func idleRows(flags *flag.FlagSet) []row {
	p := new(replicated)
	runner.Between(flags, &p.partitions, "partitions", 10_000, 1, 10_000, "partitions")
	return []row{{name: "idle", title: "idle partitions on three nodes", measure: p.idle, targets: []target{
		atMost("creation", medianOf(creation, elapsedTime), 15, "s"),
		atMost("CPU per node", medianOf(healthy, cpuShare), 5, "% of a core"),
		atMost("memory per node", medianOf(healthy, resident), 400, "MiB"),
		atMost("failover", medianOf(failover, elapsedTime), 5, "s"),
		atMost("CPU per node with one dead", medianOf(degraded, cpuShare), 5, "% of a core"),
		atMost("memory per node with one dead", medianOf(degraded, resident), 400, "MiB")}}}
}

func (p *replicated) idle(s *session, ctx context.Context, v values) error {
	const victim = replicas - 1
	cfg := brokerproc.ClusterConfig{Nodes: replicas, Wrapper: func(int) []string {
		return []string{"sh", "-c", fmt.Sprintf(`ulimit -n %d && exec "$@"`, idleFileLimit), "sh"}
	}}
	return s.withNodes(ctx, cfg, func(n *nodes) error {
		p.session, p.values, p.nodes = s, v, n
		create := func() error {
			_, err := n.endpoint().createTopic(ctx, topicName, p.partitions, nil)
			return err
		}
		if err := p.timed(creation, noNode, create); err != nil {
			return err
		}
		if err := p.measureIdle(ctx, healthy, noNode); err != nil {
			return err
		}
		err := p.timed(failover, victim, func() error {
			return errors.Join(n.Node(victim).Kill(), p.awaitLeaders(ctx, victim, 0))
		})
		if err != nil {
			return err
		}
		if err := p.measureIdle(ctx, degraded, victim); err != nil {
			return err
		}
		return p.timed("restart until in sync", victim, func() error {
			return errors.Join(n.Start(victim), p.awaitLeaders(ctx, noNode, replicas))
		})
	})
}

// timed records the duration of a step, and the CPU time of the nodes other than down.
func (p *replicated) timed(subject string, down int, step func() error) error {
	start := time.Now()
	used, err := endpoint{pids: p.pids(down)}.cpuDuring(step)
	if err != nil {
		return fmt.Errorf("%s: %w", subject, err)
	}
	p.record(p.values, subject, sample{elapsedTime: time.Since(start).Seconds(), "CPU, s": used.Seconds()})
	return nil
}

// awaitLeaders waits until every partition has a leader other than down, and at least inSync
// replicas in sync. It polls so rarely that the large Metadata responses do not slow the nodes.
func (p *replicated) awaitLeaders(ctx context.Context, down, inSync int) error {
	return await(ctx, "all partitions", 2*scrapeInterval, func() (bool, error) {
		partitions, err := p.describe(0)
		return !slices.ContainsFunc(partitions, func(part partitionInfo) bool {
			return part.Leader <= 0 || int(part.Leader) == down+1 || len(part.ISR) < inSync
		}), err
	})
}

// measureIdle records the most CPU time, memory and open files that a node uses.
func (p *replicated) measureIdle(ctx context.Context, subject string, down int) (err error) {
	if err := pause(ctx, quietTime); err != nil {
		return err
	}
	before := map[int]bench.Sample{}
	for _, pid := range p.pids(down) {
		if before[pid], err = bench.SampleProcess(pid); err != nil {
			return err
		}
	}
	if err := pause(ctx, p.cfg.duration); err != nil {
		return err
	}
	most := sample{}
	for pid := range before {
		after, sampleErr := bench.SampleProcess(pid)
		open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		if err := errors.Join(sampleErr, err); err != nil {
			return err
		}
		cores := (after.CPU - before[pid].CPU).Seconds() / p.cfg.duration.Seconds()
		most.raiseTo(sample{cpuShare: 100 * cores, resident: mebibytes(after.RSSBytes), fileCount: float64(len(open))})
	}
	p.record(p.values, subject, most)
	return nil
}
