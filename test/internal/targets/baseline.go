package targets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
)

const (
	extraCPUMax = 0.01
	// rate is the records per second that each broker gets and serves, in bursts of burst.
	rate, burst = 10_000, 10
	// fixedBatches fill three segments of segmentBytes, so that snapshots are compared too.
	fixedBatches, segmentBytes = 100, 1 << 20
)

// Baseline compares a topic without a feature on two builds: bytes on disk and CPU time.
type Baseline struct {
	Feature string // as it follows "before"
	Commit  string // the last one without the feature, which is built unless Before is set
	// Before and Now are broker binaries.
	Before, Now string
	Dir         string // an absolute path for working files
	Rounds      int    // at least 2
	Duration    time.Duration
}

// Compare adds the two results to a report.
func (b Baseline) Compare(ctx context.Context, r *Report) (err error) {
	if b.Before == "" {
		if b.Before, err = brokerproc.BuildCommit(ctx, b.Commit, filepath.Join(b.Dir, "baseline")); err != nil {
			return err
		}
	}
	var sizes [2]Usage
	for i, binary := range []string{b.Before, b.Now} {
		err = errors.Join(err, b.withBroker(ctx, binary, func(c *brokerproc.Cluster) (err error) {
			sizes[i], err = sizeOfFixedBatches(ctx, c)
			return err
		}))
	}
	if err != nil {
		return err
	}
	r.Add(sizes[0] == sizes[1], "other topics on disk", "the same", "%d bytes in %d files, and %d in %d before %s",
		sizes[1].Bytes, sizes[1].Files, sizes[0].Bytes, sizes[0].Files, b.Feature)

	var sum, squares float64
	for round := range b.Rounds {
		binaries := [2]string{b.Before, b.Now}
		binaries[0], binaries[round%2] = binaries[round%2], binaries[0]
		cpu, err := b.cpuSideBySide(ctx, binaries)
		if err != nil {
			return err
		}
		before, now := cpu[round%2], cpu[1-round%2]
		fmt.Fprintf(r.Out, "  round %d: %.2f µs of CPU time per record, and %.2f before %s\n", round+1, now, before, b.Feature)
		sum, squares = sum+now/before-1, squares+math.Pow(now/before-1, 2)
	}
	// The noise can exceed the target, so only a cost that stands out from it is a miss.
	n := float64(b.Rounds)
	mean := sum / n
	margin := 2 * math.Sqrt(max(squares-n*mean*mean, 0)/(n-1)/n)
	r.Add(mean-margin <= extraCPUMax, "other topics' CPU time", "+1 %", "%+.1f %% ± %.1f (two standard errors)", 100*mean, 100*margin)
	return nil
}

func (b Baseline) withBroker(ctx context.Context, binary string, use func(*brokerproc.Cluster) error) error {
	return WithCluster(ctx, b.Dir, brokerproc.ClusterConfig{Binary: binary, Nodes: 1}, use)
}

// WithCluster runs use on new nodes in a directory below dir, and then removes them.
func WithCluster(ctx context.Context, dir string, cfg brokerproc.ClusterConfig, use func(*brokerproc.Cluster) error) (err error) {
	if cfg.Dir, err = os.MkdirTemp(dir, "cluster-"); err != nil {
		return err
	}
	c, err := brokerproc.StartCluster(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(), os.RemoveAll(cfg.Dir)) }()
	if err := AwaitReady(ctx, c); err != nil {
		return err
	}
	return use(c)
}

// AwaitReady waits for all nodes, for at most WaitTimeout.
func AwaitReady(ctx context.Context, c *brokerproc.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, WaitTimeout)
	defer cancel()
	_, err := c.AwaitReady(ctx)
	return err
}

// sizeOfFixedBatches writes batches of one record each, stops the node and measures the partition.
func sizeOfFixedBatches(ctx context.Context, c *brokerproc.Cluster) (Usage, error) {
	const topic = "fixed"
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs()...), kgo.DefaultProduceTopic(topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(WaitTimeout))
	if err != nil {
		return Usage{}, err
	}
	defer client.Close()
	_, err = kadm.NewClient(client).CreateTopic(ctx, 1, 1, map[string]*string{"segment.bytes": new(fmt.Sprint(segmentBytes))}, topic)
	for i := 0; i < fixedBatches && err == nil; i++ {
		err = client.ProduceSync(ctx, &kgo.Record{Value: make([]byte, 30_000)}).FirstErr()
	}
	if err = errors.Join(err, c.Terminate(ctx)); err != nil {
		return Usage{}, err
	}
	return PartitionUsage(c.Config(0).Data)
}

// Usage is the size of a replica's directory.
type Usage struct {
	Bytes int64
	Files int
}

// PartitionUsage measures the only partition in a data directory.
func PartitionUsage(data string) (u Usage, err error) {
	groups, err := filepath.Glob(filepath.Join(data, "groups", "*"))
	if err != nil || len(groups) != 2 {
		return u, fmt.Errorf("find the partition's directory among %v: %w", groups, cmp.Or(err, os.ErrNotExist))
	}
	entries, err := os.ReadDir(slices.Max(groups)) // the metadata group's directory sorts first
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			return u, err
		}
		u.Bytes, u.Files = u.Bytes+info.Size(), u.Files+1
	}
	return u, err
}

// cpuSideBySide returns the CPU time per record of two new brokers, in microseconds. They run at
// the same time, so that they share the machine's disturbances.
func (b Baseline) cpuSideBySide(ctx context.Context, binaries [2]string) (cpu [2]float64, err error) {
	err = b.withBroker(ctx, binaries[0], func(first *brokerproc.Cluster) error {
		return b.withBroker(ctx, binaries[1], func(second *brokerproc.Cluster) error {
			var errs [2]error
			var both sync.WaitGroup
			for i, c := range []*brokerproc.Cluster{first, second} {
				both.Go(func() {
					cfg := bench.Defaults()
					cfg.Brokers, cfg.Mode, cfg.KeepTopic = c.Addrs(), bench.EndToEnd, true
					cfg.Load = bench.Load{Rate: rate, Burst: burst, Warmup: b.Duration / 4, Duration: b.Duration, PIDs: []int{c.Node(0).PID()}}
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
