//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
	"github.com/oncemq/oncemq/internal/tools/bench"
)

// syncDelay is the time that the slow disk adds to each sync.
const syncDelay = 5 * time.Millisecond

// syncLoad is a load on disks that add a delay to each sync. Its name is a subject of a syncRow.
type syncLoad struct {
	name  string
	delay time.Duration
	load
}

// steadyLoad returns the syncLoad with a rate in records/s.
func steadyLoad(delay time.Duration, rate, partitions, producers int) syncLoad {
	name := fmt.Sprintf("%s records/s, %d partitions", withSeparators(rate), partitions)
	if producers > 1 {
		name += fmt.Sprintf(", %d producers", producers)
	}
	return syncLoad{name, delay, load{rate: rate, partitions: partitions, producers: producers, batchBytes: 16 << 10}}
}

// syncLoads returns the loads for a slowdown, which multiplies the delay, and divides the rates
// and the 300 partitions. So a sync has as many records, and the CPUs have more time for them.
func syncLoads(slowdown int) []syncLoad {
	delay := time.Duration(slowdown) * syncDelay
	return []syncLoad{
		steadyLoad(delay, 200/slowdown, 6, 1), steadyLoad(delay, 2000/slowdown, 6, 1),
		steadyLoad(delay, 200/slowdown, 300/slowdown, 1), steadyLoad(delay, 2000/slowdown, 300/slowdown, 1),
		{"20 producers that each wait, 6 partitions", delay, load{oneAtATime: true, partitions: 6, producers: 20, batchBytes: 16 << 10}},
	}
}

// severalProducers are the loads with which one producer exceeds its five requests in flight to a
// node.
var severalProducers = []syncLoad{steadyLoad(syncDelay, 2000, 6, 4), steadyLoad(syncDelay, 2000, 300, 4)}

// syncRow measures the median produce latency of each load on count nodes. It may be limit syncs.
func syncRow(name, title string, count int, limit float64, loads []syncLoad) row {
	r := row{name: name, title: title, section: delays, measure: func(s *session, ctx context.Context, v values) error {
		return s.withNodes(ctx, brokerproc.ClusterConfig{Nodes: count, DiskFaults: true}, func(n *nodes) error {
			return s.slowDisks(ctx, v, n, loads)
		})
	}}
	for _, l := range loads {
		r.targets = append(r.targets, atMost(l.name, quotient(medianOf(l.name, p50), medianOf(l.name, syncTime)), limit, "syncs"))
	}
	return r
}

func (s *session) slowDisks(ctx context.Context, v values, n *nodes, loads []syncLoad) error {
	e := n.endpoint()
	created := make(map[string]bool)
	var contenders []contender
	for _, l := range loads {
		topic := fmt.Sprint("partitions-", l.partitions)
		if !created[topic] {
			if _, err := e.createTopic(ctx, topic, l.partitions, nil); err != nil {
				return err
			}
			created[topic] = true
		}
		contenders = append(contenders, contender{l.name, func() (sample, error) {
			// The disks are fast between runs, so the warm-up must let the WAL's window grow again.
			return s.produceWithSlowSyncs(ctx, n, l.delay, l.config(e, topic, s.cfg.duration/2, s.cfg.duration))
		}})
	}
	// A node prepares the files of its WAL on demand.
	if _, err := lightLoad.produce(ctx, e, "partitions-6", 0, s.cfg.duration/4); err != nil {
		return err
	}
	return s.alternate(ctx, v, contenders...)
}

// produceWithSlowSyncs runs a load while all disks delay every sync. A timer is not exact, so the
// sync time is the mean delay that the brokers really had, plus the time of the real disk. At most
// 1 ms of lateness counts, so that busy CPUs do not improve a result.
//
// The two operations cover all ways to make data durable: faultdisk offers neither RWF_DSYNC nor
// syncfs, so a broker falls back to them.
func (s *session) produceWithSlowSyncs(ctx context.Context, n *nodes, delay time.Duration, cfg bench.Config) (sample, error) {
	raw, err := rawSyncTime(s.dir)
	if err != nil {
		return nil, err
	}
	rules := []faultdisk.Rule{{Ops: []faultdisk.Op{faultdisk.Sync, faultdisk.SyncDir}, Delay: delay}}
	var result *bench.Result
	var syncs int64
	var held time.Duration
	run := func() (err error) {
		result, err = measureOnce(ctx, cfg)
		return err
	}
	for _, disk := range n.Disks {
		inner := run
		run = func() error {
			hits, took, err := withRules(disk, rules, inner)
			if err == nil {
				syncs, held = syncs+hits[0], held+took
			}
			return err
		}
	}
	if err := run(); err != nil {
		return nil, err
	}
	got, err := delayedSample(result.Produce.Latency, delay)
	if err != nil {
		return nil, err
	}
	got[syncTime], got[cpuShare] = min(millis(held)/float64(syncs), millis(delay)+1)+raw, result.Brokers.CPUPercent
	return got, nil
}

// delayedSample summarizes the latencies of acknowledgments that must each have waited for a delay.
// The bound is the configured delay, because a single wait can be shorter than the measured one.
func delayedSample(l bench.Latency, delay time.Duration) (sample, error) {
	switch {
	case l.Count == 0:
		return nil, errors.New("nothing was acknowledged in the measured time; raise --duration")
	case l.MinMs < millis(delay):
		return nil, fmt.Errorf("an acknowledgment took %.2f ms, less than the delay of %v: it came too early, or the delay misses a path", l.MinMs, delay)
	}
	return sample{p50: l.P50Ms, fastest: l.MinMs}, nil
}
