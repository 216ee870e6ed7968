package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/test/internal/targets"
)

const (
	rateMin, latencyRatioMax = 150, 2 // MiB per CPU second; p99 during a pass to p99 without
	// latencyRate is the records per second whose latency is measured.
	latencyRate = 2000
	// touchEvery is the distance of the keys that are updated so that a pass rewrites every file.
	touchEvery = 1000
)

// pass measures one pass over a log with random keys, of which three quarters survive, so that
// nearly every batch is rewritten. Further passes rewrite that prefix beside a producer.
func (b *benchmark) pass(ctx context.Context) error {
	return b.withCompactedTopic(ctx, 1, map[string]string{"max.compaction.lag.ms": "1"}, func(c *cluster) error {
		records, rng := b.passMiB*mib/recordBytes, rand.New(rand.NewPCG(3, 4))
		keys := records * 5 / 3
		if err := c.writePaused(ctx, records, func(int) int { return rng.IntN(keys) }); err != nil {
			return err
		}
		if err := b.measureRate(ctx, c); err != nil {
			return err
		}
		cfg := bench.Defaults()
		cfg.Brokers, cfg.Partitions = c.Addrs(), 1
		load, err := bench.Open(ctx, cfg)
		if err != nil {
			return err
		}
		return errors.Join(b.measureLatency(ctx, c, load, keys), load.Close(ctx))
	})
}

func (c *cluster) setCleanerThreads(ctx context.Context, threads string) error {
	responses, err := c.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "log.cleaner.threads", Value: &threads}})
	for _, r := range responses {
		err = errors.Join(err, r.Err)
	}
	return err
}

// writePaused pauses the cleaner and writes records.
func (c *cluster) writePaused(ctx context.Context, count int, key func(int) int) error {
	if err := c.setCleanerThreads(ctx, "0"); err != nil {
		return err
	}
	return c.write(ctx, count, recordBytes-keyBytes, key)
}

// awaitClean waits until no record is dirty, and returns the last metrics.
func (c *cluster) awaitClean(ctx context.Context, interval time.Duration) (s cleanerState, err error) {
	err = targets.Await(ctx, "the pass to end", interval, func() (_ bool, err error) {
		s, err = c.cleaner(ctx)
		return s.dirty+s.running == 0, err
	})
	return s, err
}

// measureRate charges the pass with all CPU time of the broker, so it scrapes only once a second.
func (b *benchmark) measureRate(ctx context.Context, c *cluster) error {
	dirty, err := c.cleaner(ctx)
	before, sampleErr := bench.SampleProcess(c.Node(0).PID())
	began := time.Now()
	if err = errors.Join(err, sampleErr, c.setCleanerThreads(ctx, "1")); err != nil {
		return err
	}
	_, err = c.awaitClean(ctx, time.Second)
	after, sampleErr := bench.SampleProcess(c.Node(0).PID())
	if err = errors.Join(err, sampleErr); err != nil {
		return err
	}
	rate := dirty.dirty / mib / (after.CPU - before.CPU).Seconds()
	b.report.Add(rate >= rateMin, "cleaning rate", fmt.Sprint(rateMin, " MiB"), "%.0f MiB per CPU second (%.0f MiB in %.1f s)",
		rate, dirty.dirty/mib, time.Since(began).Seconds())
	return nil
}

func (b *benchmark) measureLatency(ctx context.Context, c *cluster, load *bench.Session, keys int) error {
	var without, during, ratios []float64
	for round := range b.rounds {
		if err := c.writePaused(ctx, keys/touchEvery, func(i int) int { return i*touchEvery + round }); err != nil {
			return err
		}
		idle, err := b.latencyUntilClean(ctx, c, load, b.duration/4)
		if err == nil {
			err = c.setCleanerThreads(ctx, "1")
		}
		if err == nil { // the first check after the pause only rolls the segment
			err = targets.Await(ctx, "a pass", pollInterval, func() (bool, error) {
				s, err := c.cleaner(ctx)
				return s.running > 0 || s.dirty == 0, err
			})
		}
		if err != nil {
			return err
		}
		busy, err := b.latencyUntilClean(ctx, c, load, 0)
		if err == nil {
			_, err = c.awaitClean(ctx, scrapeInterval)
		}
		if err != nil {
			return err
		}
		fmt.Fprintf(b.report.Out, "  round %d: p50 and p99 are %.2f and %.2f ms without a pass, %.2f and %.2f ms during it (%d records)\n",
			round+1, idle.P50Ms, idle.P99Ms, busy.P50Ms, busy.P99Ms, busy.Count)
		without, during, ratios = append(without, idle.P99Ms), append(during, busy.P99Ms), append(ratios, busy.P99Ms/idle.P99Ms)
		if busy.Count < 100 {
			ratios[round] = math.Inf(1) // too short a pass proves nothing
		}
	}
	b.report.Add(targets.Median(ratios) <= latencyRatioMax, "produce p99 during a pass", "2 times", "%.2f times that without (%.2f and %.2f ms)",
		targets.Median(ratios), targets.Median(during), targets.Median(without))
	return nil
}

// latencyUntilClean measures until the duration or the pass ends. It scrapes the broker in either
// case, so that both measurements have that disturbance.
func (b *benchmark) latencyUntilClean(ctx context.Context, c *cluster, load *bench.Session, warmup time.Duration) (bench.Latency, error) {
	scraping, stop := context.WithCancel(ctx)
	clean := make(chan struct{})
	go func() {
		defer close(clean)
		_, _ = c.awaitClean(scraping, scrapeInterval) // the caller's next scrape fails too
	}()
	result, err := load.Measure(ctx, bench.Load{Rate: latencyRate, Warmup: warmup, Duration: b.duration, Stop: clean})
	stop()
	<-clean
	if err != nil {
		return bench.Latency{}, err
	}
	return result.Produce.Latency, nil
}
