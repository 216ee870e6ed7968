//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/bench"
)

// buildBaseline builds a commit as the baseline, with further programs beside it, unless the
// session has that commit or a binary from --baseline.
func (s *session) buildBaseline(ctx context.Context, commit string, programs ...string) (err error) {
	if s.cfg.baseline == "" || s.baselineCommit != "" && s.baselineCommit != commit {
		s.baselineCommit = commit
		s.cfg.baseline, err = brokerproc.BuildCommit(ctx, commit, filepath.Join(s.dir, "baseline-"+commit), programs...)
	}
	return err
}

// othersRow compares a topic without a feature on this build and on the last commit before it.
func othersRow(feature, commit string) row {
	same := func(measure, unit string) target {
		difference := func(v values) float64 { return math.Abs(v.median(oncemq, measure) - v.median(baseline, measure)) }
		return atMost("difference on disk", difference, 0, unit)
	}
	return row{name: "others", title: "a topic without " + feature + ", against the build before",
		measure: func(s *session, ctx context.Context, v values) error { return s.otherTopics(ctx, v, commit) },
		targets: []target{same(diskSize, "MiB"), same(fileCount, "files"), atMost("CPU beyond the noise", cpuBeyondNoise(oncemq), 1, "% more")}}
}

// The mean of the rounds' extra CPU time, and its margin, which needs two rounds.
const extraCPU, extraCPUMargin = "extra CPU, %", "two standard errors, %"

// meanExtraCPU returns those two measures for the extra CPU time of each round.
func meanExtraCPU(percents []float64) sample {
	var sum, squares float64
	for _, x := range percents {
		sum, squares = sum+x, squares+x*x
	}
	n := float64(len(percents))
	mean := sum / n
	return sample{extraCPU: mean, extraCPUMargin: 2 * math.Sqrt(max(squares-n*mean*mean, 0)/(n-1)/n)}
}

// cpuBeyondNoise is a subject's extra CPU time less its margin. The noise can exceed a target, so
// only a cost that stands out from it is a miss.
func cpuBeyondNoise(subject string) figure {
	return func(v values) float64 { return v.median(subject, extraCPU) - v.median(subject, extraCPUMargin) }
}

func (s *session) otherTopics(ctx context.Context, v values, commit string) error {
	if err := s.buildBaseline(ctx, commit); err != nil {
		return err
	}
	builds := [2]brokerproc.ClusterConfig{{Binary: s.cfg.baseline, Nodes: 1}, s.oneNode()}
	for i, subject := range []string{baseline, oncemq} {
		err := s.withNodes(ctx, builds[i], func(n *nodes) error {
			size, err := sizeOfFixedBatches(ctx, n)
			s.record(v, subject, size)
			return err
		})
		if err != nil {
			return err
		}
	}
	var extra []float64
	for round := range s.cfg.rounds {
		first, second := round%2, 1-round%2
		cpu, err := s.cpuSideBySide(ctx, builds[first], builds[second])
		if err != nil {
			return err
		}
		before, now := cpu[first], cpu[second]
		s.record(v, baseline, sample{cpuPerRecord: before})
		s.record(v, oncemq, sample{cpuPerRecord: now})
		extra = append(extra, 100*(now/before-1))
	}
	s.record(v, oncemq, meanExtraCPU(extra))
	return nil
}

// sizeOfFixedBatches writes batches of one record each, stops the node and measures the partition.
// The batches fill three segments, so that snapshots are compared too.
func sizeOfFixedBatches(ctx context.Context, n *nodes) (sample, error) {
	topic, err := n.endpoint().createTopic(ctx, "fixed", 1, map[string]string{"segment.bytes": fmt.Sprint(mib)})
	if err != nil {
		return nil, err
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(n.Addrs()...), kgo.DefaultProduceTopic(topic.Name),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordDeliveryTimeout(waitTimeout))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	for i := 0; i < 100 && err == nil; i++ {
		err = client.ProduceSync(ctx, &kgo.Record{Value: make([]byte, 30_000)}).FirstErr()
	}
	if err = errors.Join(err, n.stop(ctx)); err != nil {
		return nil, err
	}
	return n.largestReplica()
}

// largestReplica returns the most space and files that a node has for the cluster's only partition.
func (n *nodes) largestReplica() (sample, error) {
	largest := sample{}
	for i := range n.Nodes() {
		bytes, files, err := directorySize(filepath.Join(n.Config(i).Data, "groups", "0000000000000001"))
		if err != nil {
			return nil, err
		}
		largest.raiseTo(sample{diskSize: mebibytes(bytes), fileCount: float64(files)})
	}
	return largest, nil
}

// cpuSideBySide returns the CPU time per record of two new brokers, in microseconds. They run at
// the same time, so that they share the machine's disturbances.
func (s *session) cpuSideBySide(ctx context.Context, a, b brokerproc.ClusterConfig) (cpu [2]float64, err error) {
	err = s.withNodes(ctx, a, func(first *nodes) error {
		return s.withNodes(ctx, b, func(second *nodes) error {
			var errs [2]error
			var both sync.WaitGroup
			for i, c := range []*nodes{first, second} {
				both.Go(func() {
					cfg := bench.Defaults()
					cfg.Brokers, cfg.Mode, cfg.KeepTopic = c.Addrs(), bench.EndToEnd, true
					cfg.Load = bench.Load{Rate: 10_000, Burst: 10, Warmup: s.cfg.duration / 4, Duration: s.cfg.duration, PIDs: []int{c.Node(0).PID()}}
					result, err := measureOnce(ctx, cfg)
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
