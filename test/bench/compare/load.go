//go:build linux

package main

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

// recordBytes is the size of a record's value, unless a row says otherwise.
const recordBytes = 1 << 10

// topicName is the topic of a suite that needs only one.
const topicName = "bench"

// load is a produce load from the engine of `oncemq bench`, with acks=all and idempotence.
type load struct {
	rate                              int // records per second; 0: flat out
	partitions, producers, batchBytes int
	oneAtATime                        bool // each producer waits for its acknowledgment
	fullBatches                       bool // at a fixed rate, the records of a whole batch are due together
	withConsumer                      bool // a consumer reads the records as they arrive
}

// at returns the load with a fixed rate. A load that was flat out keeps its full batches.
func (l load) at(rate int) load {
	l.fullBatches = l.rate == 0
	l.rate = rate
	return l
}

// consumed returns the load with a live consumer.
func (l load) consumed() load {
	l.withConsumer = true
	return l
}

func (l load) config(e endpoint, topic string, warmup, duration time.Duration) bench.Config {
	cfg := bench.Defaults()
	cfg.Brokers, cfg.Topic, cfg.Timeout = e.addrs, topic, waitTimeout
	cfg.Producers, cfg.RecordBytes, cfg.BatchBytes = l.producers, recordBytes, l.batchBytes
	cfg.Load = bench.Load{Rate: l.rate, Warmup: warmup, Duration: duration, PIDs: e.pids}
	cfg.ClientOptions = []kgo.Opt{kgo.DialTLSConfig(e.tls)}
	if l.withConsumer {
		cfg.Mode = bench.EndToEnd
	}
	if l.oneAtATime {
		cfg.InFlight, cfg.Burst = 1, 1
	}
	if l.fullBatches {
		// One record less leaves space for the headers. Without a linger, the client would send
		// the first records of a burst alone.
		cfg.Burst, cfg.Linger = l.batchBytes/recordBytes-1, time.Millisecond
	}
	return cfg
}

// produce sends the load to an existing topic.
func (l load) produce(ctx context.Context, e endpoint, topic string, warmup, duration time.Duration) (sample, error) {
	r, err := measureOnce(ctx, l.config(e, topic, warmup, duration))
	if err != nil {
		return nil, err
	}
	latency := r.Produce.Latency
	if latency.Count == 0 {
		return nil, errors.New("no record of the measured time was acknowledged; raise --duration")
	}
	got := sample{
		recordRate: r.Produce.RecordsPerSecond, throughput: r.Produce.MiBPerSecond,
		p50: latency.P50Ms, p99: latency.P99Ms, p999: latency.P999Ms, cpuShare: r.Brokers.CPUPercent,
	}
	if r.Produce.Records > 0 { // all acknowledgments can come after the measured time
		got[cpuPerGiB], got[cpuPerRecord] = r.Brokers.CPUSecondsPerGiB, r.Brokers.CPUMicrosPerRecord
	}
	return got, nil
}

// cpuTime returns the CPU time that the processes have used.
func cpuTime(pids []int) (total time.Duration, err error) {
	for _, pid := range pids {
		s, err := bench.SampleProcess(pid)
		if err != nil {
			return 0, err
		}
		total += s.CPU
	}
	return total, nil
}

// measureOnce measures cfg.Load in a session of its own. There may be both a result and an error.
func measureOnce(ctx context.Context, cfg bench.Config) (*bench.Result, error) {
	s, err := bench.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	result, err := s.Measure(ctx, cfg.Load)
	return result, errors.Join(err, s.Close(context.WithoutCancel(ctx)))
}
