//go:build linux

package main

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

const (
	duringPass, withoutPass   = "during a pass", "without a pass"
	cleaningRate, recordCount = "MiB per CPU second", "records"

	// latencyRate is the records per second whose latency is measured.
	latencyRate = 2000
	// touchEvery is the distance of the keys that are updated so that a pass rewrites every file.
	touchEvery = 1000
)

// pass measures one pass over a log with random keys, of which three quarters survive, so that
// nearly every batch is rewritten. Further passes rewrite that prefix beside a producer.
func (b *compactionSuite) pass(s *session, ctx context.Context, v values) error {
	return b.withCompactedTopic(s, ctx, 1, map[string]string{"max.compaction.lag.ms": "1"}, func(c *compacted) error {
		records, rng := b.passMiB*mib/recordBytes, rand.New(rand.NewPCG(3, 4))
		keys := records * 5 / 3
		if err := c.writePaused(ctx, records, func(int) int { return rng.IntN(keys) }); err != nil {
			return err
		}
		rate, err := c.measureRate(ctx)
		if err != nil {
			return err
		}
		s.record(v, oncemq, rate)
		cfg := bench.Defaults()
		cfg.Brokers, cfg.Partitions = c.Addrs(), 1
		load, err := bench.Open(ctx, cfg)
		if err != nil {
			return err
		}
		return errors.Join(c.measureLatency(s, ctx, v, load, keys), load.Close(ctx))
	})
}

func (c *compacted) setCleanerThreads(ctx context.Context, threads string) error {
	responses, err := c.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "log.cleaner.threads", Value: &threads}})
	for _, r := range responses {
		err = errors.Join(err, r.Err)
	}
	return err
}

// writePaused pauses the cleaner and writes records.
func (c *compacted) writePaused(ctx context.Context, count int, key func(int) int) error {
	if err := c.setCleanerThreads(ctx, "0"); err != nil {
		return err
	}
	return c.write(ctx, count, recordBytes-keyBytes, key)
}

// awaitClean waits until no record is dirty.
func (c *compacted) awaitClean(ctx context.Context, interval time.Duration) error {
	return await(ctx, "the pass to end", interval, func() (bool, error) {
		s, err := c.cleaner(ctx)
		return s.dirty+s.running == 0, err
	})
}

// measureRate charges the pass with all CPU time of the broker, so it scrapes only once a second.
func (c *compacted) measureRate(ctx context.Context) (sample, error) {
	before, err := c.cleaner(ctx)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	used, err := c.endpoint().cpuDuring(func() error {
		if err := c.setCleanerThreads(ctx, "1"); err != nil {
			return err
		}
		return c.awaitClean(ctx, time.Second)
	})
	dirty := before.dirty / mib
	return sample{cleaningRate: dirty / used.Seconds(), throughput: dirty / time.Since(began).Seconds()}, err
}

func (c *compacted) measureLatency(s *session, ctx context.Context, v values, load *bench.Session, keys int) error {
	for round := range s.cfg.rounds {
		if err := c.writePaused(ctx, keys/touchEvery, func(i int) int { return i*touchEvery + round }); err != nil {
			return err
		}
		idle, err := c.latencyUntilClean(ctx, load, s.cfg.duration/4, s.cfg.duration)
		if err == nil {
			err = c.setCleanerThreads(ctx, "1")
		}
		if err == nil { // the first check after the pause only rolls the segment
			err = await(ctx, "a pass", pollInterval, func() (bool, error) {
				s, err := c.cleaner(ctx)
				return s.running > 0 || s.dirty == 0, err
			})
		}
		if err != nil {
			return err
		}
		busy, err := c.latencyUntilClean(ctx, load, 0, s.cfg.duration)
		if err == nil {
			err = c.awaitClean(ctx, scrapeInterval)
		}
		if err != nil {
			return err
		}
		s.record(v, withoutPass, idle)
		s.record(v, duringPass, busy)
	}
	return nil
}

// latencyDuringPass is the median ratio of p99 during a pass to p99 before it.
func latencyDuringPass(v values) float64 {
	var ratios []float64
	for round, busy := range v[duringPass][p99] {
		if v[duringPass][recordCount][round] < 100 {
			busy = math.Inf(1) // too short a pass proves nothing
		}
		ratios = append(ratios, busy/v[withoutPass][p99][round])
	}
	return median(ratios)
}

// latencyUntilClean measures until the duration or the pass ends. It scrapes the broker in either
// case, so that both measurements have that disturbance.
func (c *compacted) latencyUntilClean(ctx context.Context, load *bench.Session, warmup, duration time.Duration) (sample, error) {
	scraping, stop := context.WithCancel(ctx)
	clean := make(chan struct{})
	go func() {
		defer close(clean)
		_ = c.awaitClean(scraping, scrapeInterval) // the caller's next scrape fails too
	}()
	result, err := load.Measure(ctx, bench.Load{Rate: latencyRate, Warmup: warmup, Duration: duration, Stop: clean})
	stop()
	<-clean
	if err != nil {
		return nil, err
	}
	l := result.Produce.Latency
	return sample{p50: l.P50Ms, p99: l.P99Ms, recordCount: float64(l.Count)}, nil
}
