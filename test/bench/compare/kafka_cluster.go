//go:build linux

package main

import (
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/tools/bench"
)

// clusterLoads are the loads of one node, at rates that three nodes of either broker should sustain
// on two CPUs. Flat out, the CPU time of a record would depend on a broker's speed, because batches
// and syncs grow while it is busy.
var clusterLoads = []struct {
	name, title string
	load
}{
	{"three-partitions", "500 records/s, 1,000 partitions", manyPartitions.at(500)},
	{"three-latency", "1,000 records/s, 6 partitions", lightLoad},
	{"three-producers", "2,000 records/s from 50 producers, 6 partitions", manyProducers.at(2000)},
	{"three-small", "7,500 records/s, 100 partitions, 16 KiB batches", smallBatches.at(7500)},
	{"three-large", "20,000 records/s, 6 partitions, 64 KiB batches", largeBatches.at(20_000)},
}

// minRateFraction is the fraction of a run's records that must be acknowledged before its time is
// over.
const minRateFraction = 0.95

// threeNodeRows compares the CPU time of three nodes with Kafka's.
func threeNodeRows() (all []row) {
	for _, l := range clusterLoads {
		all = append(all, row{name: l.name, title: "three nodes, " + l.title, section: threeNodes,
			measure: l.onThreeNodes, withoutKafka: l.alone(replicas),
			targets: []target{atMost("CPU", ratio(cpuPerRecord, kafka), 0.5, "× Kafka")}})
	}
	return all
}

// warmUpThree runs each of clusterLoads on Kafka for the given time, since three JVMs that share
// the CPUs take minutes to compile their code. OnceMQ only has to prepare its WAL files.
func (p *pair) warmUpThree(ctx context.Context, each time.Duration) error {
	for _, l := range clusterLoads {
		l.partitions = min(l.partitions, 100) // the same code, without the time to create 1,000
		if err := p.warmUpWith(ctx, p.kafkaEndpoint(), l.load, nil, each); err != nil {
			return err
		}
	}
	return p.warmUpWith(ctx, p.oncemq.endpoint(), smallBatches, nil, each/10)
}

// onThreeNodes measures a load on OnceMQ, on Kafka with its defaults and on a replicated bare WAL.
func (l load) onThreeNodes(s *session, ctx context.Context, v values) error {
	p, err := s.startPair(ctx, replicas, (*pair).warmUpThree)
	if err != nil {
		return err
	}
	nothing := func() (time.Duration, error) { return 0, nil }
	on := func(subject string, t *pairTopic, uncounted func() (time.Duration, error)) contender {
		return contender{subject, func() (sample, error) {
			if err := t.create(ctx, l.partitions); err != nil {
				return nil, err
			}
			return l.costAtRate(ctx, t.endpoint, t.name, s.cfg.duration, uncounted)
		}}
	}
	bare := contender{bareWAL, func() (sample, error) {
		return s.withBareWAL(ctx, replicas, l.partitions, func(e endpoint) (sample, error) {
			return l.costAtRate(ctx, e, topicName, s.cfg.duration, nothing)
		})
	}}

	ours, theirs := &pairTopic{pair: p, endpoint: p.oncemq.endpoint()}, &pairTopic{pair: p, endpoint: p.kafkaEndpoint()}
	err = s.alternate(ctx, v, on(oncemq, ours, nothing), on(kafka, theirs, p.kafka.CompilerTime), bare)

	// Kafka's followers keep fetching an idle topic, which would add to the cost of the next load.
	return errors.Join(err, ours.delete(ctx), theirs.delete(ctx))
}

// costAtRate measures a load with a fixed rate after a warm-up. uncounted returns the part of the
// brokers' CPU time so far that is left out.
func (l load) costAtRate(ctx context.Context, e endpoint, topic string, duration time.Duration, uncounted func() (time.Duration, error)) (_ sample, err error) {
	cfg := l.config(e, topic, 0, duration/2)
	client, err := bench.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, client.Close(context.WithoutCancel(ctx))) }()
	if _, err := client.Measure(ctx, cfg.Load); err != nil {
		return nil, err
	}

	// The warm-up is a measurement of its own, so that both CPU times cover the same records.
	cfg.Duration = duration
	before, err := uncounted()
	if err != nil {
		return nil, err
	}
	var r *bench.Result
	used, err := e.cpuDuring(func() (err error) {
		r, err = client.Measure(ctx, cfg.Load)
		return err
	})
	if err != nil {
		return nil, err
	}
	after, err := uncounted()
	return l.costOf(r.Produce, used, after-before), err
}

// costOf returns the sample of a run. If the run fell short of the load's rate, it has only the
// rate that it reached, so that neither its CPU time nor its latency counts.
func (l load) costOf(s *bench.Stream, used, uncounted time.Duration) sample {
	if s.RecordsPerSecond < minRateFraction*float64(l.rate) {
		return sample{tooSlow: s.RecordsPerSecond}
	}
	records := float64(s.Latency.Count)
	return sample{
		cpuPerRecord: micros(used-uncounted) / records, compilerCPU: micros(uncounted) / records,
		p50: s.Latency.P50Ms, p99: s.Latency.P99Ms, batchSize: s.MeanBatchBytes / (1 << 10),
	}
}
