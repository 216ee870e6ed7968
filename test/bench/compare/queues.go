//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// This file has the rows that compare ordered queues, unordered queues and consumer groups on one node of
// OnceMQ. docs/design/benchmarks.md has the method.

const (
	sentBytes   = "batch bytes sent per record"
	passingTime = "time to pass the held key, s"

	// queueKeys is the number of keys, unless a row says otherwise.
	queueKeys = 10_000
	// releaseQueue is an unordered queue on the release.
	releaseQueue = ofRelease + string(unorderedQueue)
	// cpuTurn is how long one build is measured before the other.
	cpuTurn = 100 * time.Millisecond
)

var comparedKinds = []groupKind{orderedQueue, unorderedQueue, consumerGroup}

func queueRows() []row {
	full := queueLoad{partitions: 1, workers: 1, perFetch: 500, batchRecords: 100, keys: queueKeys, perSecond: 400_000}
	jobs := queueLoad{partitions: 6, workers: 64, perFetch: 10, batchRecords: 100, keys: queueKeys, perSecond: 20_000, job: 10 * time.Millisecond}
	held := jobs
	held.heldRecords = 1_000_000
	small := queueLoad{partitions: 1, workers: 8, perFetch: 10, batchRecords: 100, keys: queueKeys, perSecond: 50_000}
	hot := queueLoad{partitions: 1, workers: 1, perFetch: 10, batchRecords: 100, keys: 1, perSecond: 5_000}
	singles := queueLoad{partitions: 1, workers: 64, perFetch: 1, batchRecords: 1, keys: queueKeys, perSecond: 10_000}

	rate := []string{recordRate}
	cpu := []target{atMost("CPU", pairedRatio(cpuPerRecord, string(unorderedQueue), releaseQueue), 1.03, "× the release")}
	return []row{
		{name: "ordered-500", title: "500 records per fetch", section: queues, published: []string{recordRate, cpuPerRecord},
			measure: full.compare(comparedKinds...), targets: orderedTargets(atLeast, recordRate, 0.5, 0.5)},
		{name: "ordered-jobs", title: "64 workers, 6 partitions, jobs of 10 ms", section: queues, published: rate,
			measure: jobs.compare(comparedKinds...), targets: orderedTargets(atLeast, recordRate, 0.9, 8)},
		{name: "ordered-held", title: "the same, past 1,000,000 records of a held key", section: queues, published: []string{recordRate, passingTime},
			measure: held.compare(comparedKinds...), targets: orderedTargets(atLeast, recordRate, 0.8, 7)},
		{name: "ordered-latency", title: "from Produce to delivery", section: queues, published: []string{p50, p99},
			measure: (*session).orderedLatency, targets: orderedTargets(atMost, p99, 1.5, 2.5)},
		{name: "ordered-bytes", title: "8 workers, 10 records per fetch", section: queues, published: []string{recordRate, sentBytes},
			measure: small.compareWithRelease, targets: []target{
				atMost("bytes", pairedRatio(sentBytes, string(orderedQueue), releaseQueue), 0.5, "× an unordered queue of the release"),
				atMost("bytes", pairedRatio(sentBytes, string(orderedQueue), string(consumerGroup)), 2, "× a consumer group")}},
		{name: "ordered-hot", title: "one key", section: queues, published: rate, measure: hot.compare(orderedQueue)},
		{name: "unordered-500", title: "CPU time of an unordered queue, 500 records per fetch", section: queues,
			measure: full.compareCPU, targets: cpu},
		{name: "unordered-64", title: "CPU time of an unordered queue, 64 workers, batches of one record", section: queues,
			measure: singles.compareCPU, targets: cpu},
	}
}

// orderedTargets bounds the ratios of an ordered queue to the other kinds of group.
func orderedTargets(bound func(string, figure, float64, string) target, measure string, toUnordered, toConsumers float64) []target {
	return []target{
		bound(measure, pairedRatio(measure, string(orderedQueue), string(unorderedQueue)), toUnordered, "× an unordered queue"),
		bound(measure, pairedRatio(measure, string(orderedQueue), string(consumerGroup)), toConsumers, "× a consumer group"),
	}
}

// withBacklog calls f with a new node that has the load's records. An empty binary stands for this build.
func (l queueLoad) withBacklog(ctx context.Context, s *session, binary string, f func(*queueBacklog) error) error {
	cfg := clusterOf(1)
	cfg.Binary = binary
	return s.withNodes(ctx, cfg, func(n *nodes) error {
		b, err := l.write(ctx, n.endpoint(), s.cfg.duration)
		if err != nil {
			return err
		}
		return f(b)
	})
}

// withBothBuilds is withBacklog for this build and the release.
func (l queueLoad) withBothBuilds(ctx context.Context, s *session, f func(current, release *queueBacklog) error) error {
	if err := s.buildBaseline(ctx); err != nil {
		return err
	}
	return l.withBacklog(ctx, s, "", func(current *queueBacklog) error {
		return l.withBacklog(ctx, s, s.cfg.baseline, func(release *queueBacklog) error { return f(current, release) })
	})
}

// compare measures the load with each kind of group.
func (l queueLoad) compare(kinds ...groupKind) func(*session, context.Context, values) error {
	return func(s *session, ctx context.Context, v values) error {
		return l.withBacklog(ctx, s, "", func(b *queueBacklog) error {
			return s.alternate(ctx, v, b.contenders(ctx, "", s.cfg.duration, kinds...)...)
		})
	}
}

// compareWithRelease is compare with an unordered queue of the release as a further subject.
func (l queueLoad) compareWithRelease(s *session, ctx context.Context, v values) error {
	return l.withBothBuilds(ctx, s, func(current, release *queueBacklog) error {
		contenders := current.contenders(ctx, "", s.cfg.duration, comparedKinds...)
		return s.alternate(ctx, v, append(contenders, release.contenders(ctx, ofRelease, s.cfg.duration, unorderedQueue)...)...)
	})
}

// compareCPU measures an unordered queue on this build and on the release. They take short turns, because
// a machine's speed changes within seconds by more than the target allows.
func (l queueLoad) compareCPU(s *session, ctx context.Context, v values) error {
	return l.withBothBuilds(ctx, s, func(current, release *queueBacklog) error {
		for round := range s.cfg.rounds {
			if err := s.takeCPUTurns(ctx, v, current, release); err != nil {
				return fmt.Errorf("round %d: %w", round+1, err)
			}
		}
		return nil
	})
}

func (s *session) takeCPUTurns(ctx context.Context, v values, current, release *queueBacklog) error {
	now, err := current.newCrew(ctx, unorderedQueue)
	defer now.close()
	if err != nil {
		return err
	}
	before, err := release.newCrew(ctx, unorderedQueue)
	defer before.close()
	if err != nil {
		return err
	}

	s.syncDisk()
	for turn := time.Duration(0); turn < s.cfg.duration && !now.nearsEnd() && !before.nearsEnd(); turn += cpuTurn {
		if err := errors.Join(now.work(ctx, cpuTurn), before.work(ctx, cpuTurn)); err != nil {
			return err
		}
	}
	s.record(v, string(unorderedQueue), now.sample())
	s.record(v, releaseQueue, before.sample())
	return nil
}

// orderedLatency is the row share-latency for records with keys.
func (s *session) orderedLatency(ctx context.Context, v values) error {
	return s.withNodes(ctx, clusterOf(1), func(n *nodes) error {
		var contenders []contender
		topics := new(pair)
		for _, kind := range comparedKinds {
			t := &pairTopic{pair: topics, endpoint: n.endpoint()}
			f, err := t.newFollower(ctx, kind)
			if err != nil {
				return fmt.Errorf("%s: %w", kind, err)
			}
			defer f.close()

			keys := queueLoad{partitions: 1, batchRecords: 1, keys: queueKeys}
			f.nextBatch = func() []byte { return keys.batch(0) }
			contenders = append(contenders, contender{string(kind), func() (sample, error) { return f.latencies(ctx, s.cfg.duration) }})
		}
		return s.alternate(ctx, v, contenders...)
	})
}

func queueTable(saved results) string {
	return comparison(saved, rowsOf(queues), []column{
		titledColumn("Ordered queue", string(orderedQueue)),
		titledColumn("Unordered queue", string(unorderedQueue)),
		titledColumn("Consumer group", string(consumerGroup)),
	})
}
