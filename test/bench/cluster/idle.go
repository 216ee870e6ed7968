package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// The limits of --idle. They are meant for 10,000 partitions on two cores.
const (
	createLimit   = 15 * time.Second
	idleCPULimit  = 0.05 // of one core, per node
	memoryLimit   = 400  // MiB per node, resident
	failoverLimit = 5 * time.Second
)

const (
	// idlePartitions is the default of --partitions with --idle.
	idlePartitions = 10_000
	// idleFileLimit is the nodes' open file limit.
	idleFileLimit = 20_000
	// quietTime lets the partitions fall asleep and close their files.
	quietTime = 30 * time.Second
	// idlePollInterval is long enough that the large Metadata responses do not slow the nodes.
	idlePollInterval = 200 * time.Millisecond
)

// runIdle measures what idle partitions cost, and how long their creation and failover take.
func (p *benchmark) runIdle(ctx context.Context) error {
	var missed []error
	check := func(ok bool, what string) {
		if !ok {
			missed = append(missed, fmt.Errorf("%s is above its limit", what))
		}
	}
	took, err := p.timed("created", createLimit, noNode, func() error { return p.createTopic(ctx) })
	if err != nil {
		return err
	}
	check(took <= createLimit, "the creation time")
	cpu, memory, err := p.measureIdle(ctx, noNode)
	if err != nil {
		return err
	}
	check(cpu <= idleCPULimit, "the idle CPU usage")
	check(memory <= memoryLimit, "the memory usage")

	const victim = nodes - 1
	took, err = p.timed("node killed, all led again", failoverLimit, victim, func() error {
		if err := p.nodes.Node(victim).Kill(); err != nil {
			return err
		}
		return p.awaitAll(ctx, func(part *kmsg.MetadataResponseTopicPartition) bool {
			return part.Leader > 0 && part.Leader != victim+1
		})
	})
	if err != nil {
		return err
	}
	check(took <= failoverLimit, "the failover time")
	if cpu, _, err = p.measureIdle(ctx, victim); err != nil {
		return err
	}
	check(cpu <= idleCPULimit, "the idle CPU usage with a dead node")

	_, err = p.timed("node restarted, all in sync again", 0, victim, func() error {
		if err := p.nodes.Start(victim); err != nil {
			return err
		}
		return p.awaitAll(ctx, func(part *kmsg.MetadataResponseTopicPartition) bool { return part.Leader > 0 && len(part.ISR) == nodes })
	})
	return errors.Join(append(missed, err)...)
}

// timed runs a step and prints its duration, and the CPU time of the nodes other than down.
func (p *benchmark) timed(name string, limit time.Duration, down int, step func() error) (time.Duration, error) {
	before, err := p.cpuTime(down)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if err := step(); err != nil {
		return 0, fmt.Errorf("%s: %w", name, err)
	}
	took := time.Since(start)
	after, err := p.cpuTime(down)
	fmt.Fprintf(p.out, "%s in %.1f s, with %.1f s of CPU time", name, took.Seconds(), (after - before).Seconds())
	if limit > 0 {
		fmt.Fprintf(p.out, " (limit: %v)", limit)
	}
	fmt.Fprintln(p.out)
	return took, err
}

// awaitAll waits until the first node's metadata satisfies done for every partition.
func (p *benchmark) awaitAll(ctx context.Context, done func(*kmsg.MetadataResponseTopicPartition) bool) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	conn, closeConn, err := harness.DialTo(ctx, p.nodes.Addr(0), settleTimeout)
	if err != nil {
		return err
	}
	defer closeConn()
	for {
		left, err := p.countUnless(conn, done)
		if err != nil || left == 0 {
			return err
		}
		if err := sleep(ctx, idlePollInterval); err != nil {
			return fmt.Errorf("%d partitions are left: %w", left, err)
		}
	}
}

func (p *benchmark) countUnless(conn *rawclient.Client, done func(*kmsg.MetadataResponseTopicPartition) bool) (int, error) {
	resp, err := conn.Metadata(topicName)
	if err != nil {
		return 0, err
	}
	left := p.cfg.partitions
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if done(&t.Partitions[i]) {
				left--
			}
		}
	}
	return left, nil
}

// measureIdle returns the highest CPU usage of a node, in cores, and the highest resident memory,
// in MiB.
func (p *benchmark) measureIdle(ctx context.Context, down int) (cpu float64, memory int, err error) {
	pids := p.pids(down)
	if err := sleep(ctx, quietTime); err != nil {
		return 0, 0, err
	}
	before := make([]bench.Sample, len(pids))
	for i, pid := range pids {
		if before[i], err = bench.SampleProcess(pid); err != nil {
			return 0, 0, err
		}
	}
	if err := sleep(ctx, p.cfg.duration); err != nil {
		return 0, 0, err
	}
	var cores []float64
	var resident, files []int
	for i, pid := range pids {
		after, err1 := bench.SampleProcess(pid)
		open, err2 := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
		if err := errors.Join(err1, err2); err != nil {
			return 0, 0, err
		}
		cores = append(cores, (after.CPU-before[i].CPU).Seconds()/p.cfg.duration.Seconds())
		resident, files = append(resident, int(after.RSSBytes>>20)), append(files, len(open))
	}
	cpu, memory = slices.Max(cores), slices.Max(resident)
	fmt.Fprintf(p.out, "idle, %d nodes, per node at most: %.1f %% of a core (limit: %.0f), %d MiB (limit: %d), %d open files\n",
		len(pids), 100*cpu, 100*idleCPULimit, memory, memoryLimit, slices.Max(files))
	return cpu, memory, nil
}
