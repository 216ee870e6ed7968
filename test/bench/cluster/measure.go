package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

const (
	// buffered is the number of unacknowledged batches per producer and partition at full speed.
	buffered = 4
	// requestTimeout is how long a producer waits for a response before it reconnects.
	requestTimeout = 2 * time.Second
)

// connect starts the producers.
func (p *benchmark) connect(ctx context.Context) (err error) {
	cfg := bench.Defaults()
	cfg.Brokers, cfg.Topic, cfg.Timeout = p.nodes.Addrs(), topicName, settleTimeout
	cfg.Producers, cfg.RecordBytes, cfg.BatchBytes = p.cfg.producers, p.cfg.record, p.cfg.batch
	cfg.ClientOptions = []kgo.Opt{ // give up on a frozen node soon
		kgo.ProduceRequestTimeout(requestTimeout), kgo.RequestTimeoutOverhead(time.Second), kgo.DialTimeout(requestTimeout),
	}
	p.load, err = bench.Open(ctx, cfg)
	return err
}

// pids returns the processes of the nodes other than down.
func (p *benchmark) pids(down int) (pids []int) {
	for node := range nodes {
		if node != down {
			pids = append(pids, p.nodes.Node(node).PID())
		}
	}
	return pids
}

// cpuTime returns the CPU time that the nodes other than down have used so far.
func (p *benchmark) cpuTime(down int) (total time.Duration, err error) {
	for _, pid := range p.pids(down) {
		sample, err := bench.SampleProcess(pid)
		if err != nil {
			return 0, err
		}
		total += sample.CPU
	}
	return total, nil
}

// measureThroughput produces at full speed, and returns a result without latencies.
func (p *benchmark) measureThroughput(ctx context.Context, down int) (measured, error) {
	r, err := p.load.Measure(ctx, bench.Load{
		InFlight: buffered * p.cfg.partitions * (p.cfg.batch / p.cfg.record),
		Warmup:   p.cfg.duration / 5, Duration: p.cfg.duration, PIDs: p.pids(down),
	})
	if err != nil {
		return measured{}, err
	}
	return measured{
		rate: r.Produce.MiBPerSecond * (1 << 20), mean: r.Produce.MeanBatchBytes,
		brokers: r.Brokers.CPUPercent / 100, producers: r.Generator.CPUPercent / 100,
	}, nil
}

// measureLatency produces single records at a fixed rate, and stores their latencies in m.
func (p *benchmark) measureLatency(ctx context.Context, m *measured) error {
	r, err := p.load.Measure(ctx, bench.Load{Rate: p.cfg.rate, Warmup: p.cfg.duration / 5, Duration: p.cfg.duration})
	if err != nil {
		return err
	}
	l := r.Produce.Latency
	m.p50, m.p99, m.worst, m.late = fromMillis(l.P50Ms), fromMillis(l.P99Ms), fromMillis(l.MaxMs), fromMillis(r.SendDelay.P99Ms)
	return nil
}

func fromMillis(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }

// interval summarizes a period of producing at a fixed rate.
type interval struct {
	took        time.Duration
	rate, least float64 // value bytes per second: mean and worst whole second
	p99         time.Duration
	gap         time.Duration // longest time without an acknowledgment
}

func (s interval) String() string {
	return fmt.Sprintf("%.1f s, %s, worst second %s, p99 %v, longest gap %v", s.took.Seconds(), mib(s.rate), mib(s.least), rounded(s.p99), rounded(s.gap))
}

func summarize(r *bench.Result) interval {
	s := interval{
		took: fromMillis(r.DurationMs), rate: r.Produce.MiBPerSecond * (1 << 20),
		p99: fromMillis(r.Produce.Latency.P99Ms), gap: fromMillis(r.Produce.LongestGapMs),
	}
	s.least = s.rate
	for _, records := range r.Produce.Timeline {
		s.least = min(s.least, float64(records)*float64(r.RecordBytes))
	}
	return s
}

// steady writes rate bytes per second in whole batches until during returns.
func (p *benchmark) steady(ctx context.Context, rate float64, during func() error) (interval, error) {
	stop := make(chan struct{})
	var duringErr error
	go func() {
		defer close(stop)
		duringErr = during()
	}()
	r, err := p.load.Measure(ctx, bench.Load{Rate: int(rate) / p.cfg.record, Burst: p.cfg.batch / p.cfg.record, Stop: stop})
	<-stop
	if r == nil {
		return interval{}, errors.Join(duringErr, err)
	}
	return summarize(r), errors.Join(duringErr, err)
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait: %w", ctx.Err())
	}
}
