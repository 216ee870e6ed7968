package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/bench"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	// beforeCompaction is the last commit without log compaction.
	beforeCompaction = "a376096"
	extraCPUMax      = 0.01
	// othersRate is the records per second that each broker gets and serves, in bursts of othersBurst.
	othersRate, othersBurst = 10_000, 10
	// othersBatches fill three segments of othersSegmentBytes, so that snapshots are compared too.
	othersBatches, othersSegmentBytes = 100, 1 << 20
)

// others compares a topic without compaction on this build and on the baseline.
func (b *benchmark) others(ctx context.Context) (err error) {
	if b.baseline == "" {
		if b.baseline, err = brokerproc.BuildCommit(ctx, beforeCompaction, filepath.Join(b.dir, "baseline")); err != nil {
			return err
		}
	}
	var sizes [2]usage
	for i, binary := range []string{b.baseline, b.binary} {
		err = errors.Join(err, b.withCluster(ctx, brokerproc.ClusterConfig{Binary: binary, Nodes: 1}, func(c *cluster) (err error) {
			sizes[i], err = c.sizeOfFixedBatches(ctx)
			return err
		}))
	}
	if err != nil {
		return err
	}
	b.report(sizes[0] == sizes[1], "other topics on disk", "the same", "%d bytes in %d files, and %d in %d before compaction",
		sizes[1].bytes, sizes[1].files, sizes[0].bytes, sizes[0].files)

	var sum, squares float64
	for round := range b.rounds {
		binaries := [2]string{b.baseline, b.binary}
		binaries[0], binaries[round%2] = binaries[round%2], binaries[0]
		cpu, err := b.cpuSideBySide(ctx, binaries)
		if err != nil {
			return err
		}
		before, now := cpu[round%2], cpu[1-round%2]
		fmt.Fprintf(b.out, "  round %d: %.2f µs of CPU time per record, and %.2f before compaction\n", round+1, now, before)
		sum, squares = sum+now/before-1, squares+math.Pow(now/before-1, 2)
	}
	// The noise can exceed the target, so only a cost that stands out from it is a miss.
	n := float64(b.rounds)
	mean := sum / n
	margin := 2 * math.Sqrt(max(squares-n*mean*mean, 0)/(n-1)/n)
	b.report(mean-margin <= extraCPUMax, "other topics' CPU time", "+1 %", "%+.1f %% ± %.1f (two standard errors)", 100*mean, 100*margin)
	return nil
}

// sizeOfFixedBatches writes batches of one record each, stops the node and measures the partition.
func (c *cluster) sizeOfFixedBatches(ctx context.Context) (usage, error) {
	err := c.createTopic(ctx, map[string]string{"segment.bytes": fmt.Sprint(othersSegmentBytes)})
	for i := 0; i < othersBatches && err == nil; i++ {
		err = c.client.ProduceSync(ctx, &kgo.Record{Value: make([]byte, 30_000)}).FirstErr()
	}
	if err = errors.Join(err, c.Terminate(ctx)); err != nil {
		return usage{}, err
	}
	return c.usage(0)
}

// cpuSideBySide returns the CPU time per record of two new brokers, in microseconds. They run at
// the same time, so that they share the machine's disturbances.
func (b *benchmark) cpuSideBySide(ctx context.Context, binaries [2]string) (cpu [2]float64, err error) {
	err = b.withCluster(ctx, brokerproc.ClusterConfig{Binary: binaries[0], Nodes: 1}, func(first *cluster) error {
		return b.withCluster(ctx, brokerproc.ClusterConfig{Binary: binaries[1], Nodes: 1}, func(second *cluster) error {
			var errs [2]error
			var both sync.WaitGroup
			for i, c := range []*cluster{first, second} {
				both.Go(func() {
					cfg := bench.Defaults()
					cfg.Brokers, cfg.Mode, cfg.KeepTopic = c.Addrs(), bench.EndToEnd, true
					cfg.Load = bench.Load{
						Rate: othersRate, Burst: othersBurst, Warmup: b.duration / 4, Duration: b.duration, PIDs: []int{c.Node(0).PID()},
					}
					result, err := bench.Run(ctx, cfg)
					if errs[i] = err; err == nil {
						cpu[i] = result.Brokers.CPUMicrosPerRecord
					}
				})
			}
			both.Wait()
			return errors.Join(errs[:]...)
		})
	})
	return cpu, err
}
