//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/oncemq/oncemq/internal/tools/bench"
	"github.com/oncemq/oncemq/test/internal/runner"
)

// This file has the rows one-*, three-* and tls-*. They compare this build with the latest release
// and with Kafka, under the same loads on one node, on three nodes, and on three nodes with TLS.

var (
	bulkLoad   = load{partitions: 6, producers: 1, batchBytes: 64 << 10}
	wideLoad   = load{partitions: 100, producers: 1, batchBytes: 16 << 10}
	lightLoad  = load{rate: 1000, partitions: 6, producers: 1, batchBytes: 16 << 10}
	spreadLoad = load{rate: 3000, partitions: 300, producers: 1, batchBytes: 16 << 10}
	manyLoad   = load{rate: 2000, partitions: 24, producers: 50, batchBytes: 16 << 10}
)

// These are the fractions by which a measure may be worse than that of the latest release.
const (
	releaseTolerance = 0.05
	noisyTolerance   = 0.1 // for the latencies and the peak memory of these rows
)

// threeNodesTitle begins the titles of the rows three-* and tls-*.
const threeNodesTitle = "three nodes, "

// namedLoad is a load of the rows one-*, three-* and tls-*.
type namedLoad struct {
	name, title string
	load
	// These add references on one node: Kafka with an fsync for each append, and the disk's durable
	// rate.
	withFlush, withRawDisk bool
	// isBehind means that the load only fills topics, and a later consumer is measured.
	isBehind bool
	// isTLS means that clients and peers connect with TLS.
	isTLS bool
	// minThroughput is the target on one node, flat out, as a multiple of Kafka's. 0 means 1.
	minThroughput float64
}

var namedLoads = []namedLoad{
	{name: "bulk", title: "flat out, 6 partitions, 64 KiB batches", load: bulkLoad, withFlush: true, withRawDisk: true, minThroughput: 1.15},
	{name: "wide", title: "flat out, 100 partitions, 16 KiB batches", load: wideLoad, withFlush: true},
	{name: "light", title: "1,000 records/s, 6 partitions", load: lightLoad, withFlush: true},
	{name: "spread", title: "3,000 records/s, 300 partitions", load: spreadLoad},
	{name: "many", title: "2,000 records/s from 50 producers, 24 partitions", load: manyLoad},
	{name: "live", title: "flat out, with a live consumer", load: bulkLoad.consumed()},
	{name: "behind", title: "flat out, a consumer that is a minute behind", load: bulkLoad, isBehind: true},
}

// loadSuite holds the flags of the suite loads.
type loadSuite struct {
	withReferences bool     // Kafka with fsync, the bare WAL and the raw disk
	others         []string // further binaries
	memoryMiB      int      // the limit of each node, or 0
	warmMiB        int      // the size of the warmMemory
	withConsumer   bool
	age            time.Duration // of the records that the consumer of the rows *-behind reads
	behindMiB      int           // what that consumer reads from one node; from three it reads half
}

// publishedLoads is the suite as the pages describe it.
var publishedLoads = loadSuite{withReferences: true, warmMiB: 3 << 10, age: time.Minute, behindMiB: 512}

// loadRows returns the rows of the suite loads, which by default needs no Kafka.
func loadRows(flags *flag.FlagSet) []row {
	b := new(loadSuite)
	flags.BoolVar(&b.withConsumer, "consumer", false, "add a live consumer to each load, and count latencies until it has read a record")
	flags.Func("also", "further broker binaries to measure, with commas between them", func(list string) error {
		for binary := range strings.SplitSeq(list, ",") {
			if slices.ContainsFunc(b.others, func(other string) bool { return filepath.Base(other) == filepath.Base(binary) }) {
				return errors.New("must have different file names")
			}
			b.others = append(b.others, binary)
		}
		return nil
	})
	runner.Between(flags, &b.memoryMiB, "memory-limit", 0, 0, 1<<20, "MiB for each node and its page cache, or 0 for no limit; needs root, and leaves Kafka unlimited")
	runner.Between(flags, &b.warmMiB, "warm-memory", publishedLoads.warmMiB, 0, 1<<20, "MiB of free memory to keep from the host, on a VM that returns it")
	runner.Between(flags, &b.age, "age", publishedLoads.age, 0, time.Hour, "behind: time between writing and reading a topic")
	runner.Between(flags, &b.behindMiB, "size", publishedLoads.behindMiB, 2, 16<<10, "behind: MiB that each run reads, or twice that of three nodes")
	return b.rows()
}

func (b *loadSuite) rows() (all []row) {
	for _, size := range []struct {
		prefix, title, suffix string
		section               section
		count                 int
		isTLS                 bool
	}{
		{prefix: "one-", section: oneNode, count: 1},
		{prefix: "three-", title: threeNodesTitle, section: threeNodes, count: replicas},
		{prefix: "tls-", title: threeNodesTitle, suffix: ", with TLS", section: threeNodes, count: replicas, isTLS: true},
	} {
		for _, l := range namedLoads {
			l.isTLS = size.isTLS
			if l.isTLS && (l.withConsumer || l.isBehind) {
				continue
			}
			all = append(all, row{
				name: size.prefix + l.name, title: size.title + l.title + size.suffix, section: size.section,
				measure: func(s *session, ctx context.Context, v values) error { return b.measure(ctx, s, v, l, size.count) },
				report:  printRatios, targets: b.targets(l, size.count),
			})
		}
	}
	return all
}

func (b *loadSuite) targets(l namedLoad, count int) []target {
	const releases = "× " + latestRelease
	toRelease := func(measure string) figure { return pairedRatio(measure, oncemq, latestRelease) }

	targets := []target{
		atMost("CPU", toRelease(totalCPU), 1+releaseTolerance, releases),
		atMost("peak memory", toRelease(peakResident), 1+noisyTolerance, releases),
	}
	if l.rate == 0 {
		targets = append(targets, atLeast("throughput", toRelease(throughput), 1-releaseTolerance, releases))
	} else {
		targets = append(targets, atMost("p50", toRelease(p50), 1+noisyTolerance, releases), atMost("p99", toRelease(p99), 1+noisyTolerance, releases))
	}
	if !b.withReferences {
		return targets
	}

	const kafkas = "× Kafka"
	toKafka := func(measure string) figure { return pairedRatio(measure, oncemq, kafka) }
	if l.isTLS {
		return append(targets, atMost("CPU", toKafka(totalCPU), 0.6, kafkas))
	}
	if count == replicas {
		return append(targets, atMost("CPU", toKafka(totalCPU), 0.5, kafkas))
	}
	targets = append(targets, atMost("CPU", toKafka(totalCPU), 1, kafkas))
	if l.rate == 0 {
		return append(targets, atLeast("throughput", toKafka(throughput), cmp.Or(l.minThroughput, 1), kafkas))
	}
	return append(targets, atMost("p99", toKafka(p99), 1, kafkas))
}

func (b *loadSuite) measure(ctx context.Context, s *session, v values, l namedLoad, count int) (err error) {
	brokers, err := b.brokers(ctx, s, l, count)
	if err != nil {
		return err
	}
	if err := s.warmMemory.keep(b.warmMiB); err != nil {
		return err
	}
	if l.isBehind {
		return b.measureBehind(ctx, s, v, l.load, brokers, int64(b.behindMiB)*mib/int64(min(count, 2)))
	}
	if b.withConsumer {
		l.load = l.consumed()
	}

	var contenders []contender
	for _, broker := range brokers {
		r := &loadRuns{broker: broker, load: l.load}
		defer func() { err = errors.Join(err, r.close()) }()
		contenders = append(contenders, contender{broker.subject, func() (sample, error) { return r.next(ctx, s.cfg.duration) }})
	}
	if b.withReferences && !l.isTLS {
		contenders = append(contenders, l.references(ctx, s, count)...)
	}
	return s.alternate(ctx, v, contenders...)
}

// loadRuns is the runs of one broker under one load.
type loadRuns struct {
	broker  loadBroker
	load    load
	cluster *loadCluster // nil while the broker has none
	topic   string
}

// next makes a run. Flat out, it then closes the cluster, whose gigabytes and later work would take
// the disk and the memory from the next subject. At a fixed rate it keeps the cluster, which saves
// most of the row's time.
func (r *loadRuns) next(ctx context.Context, duration time.Duration) (got sample, err error) {
	if r.cluster == nil {
		err = r.open(ctx)
	}
	if err == nil {
		got, err = r.load.cost(ctx, r.cluster.meter, r.topic, duration)
	}
	if err != nil || r.load.rate == 0 {
		err = errors.Join(err, r.close())
	}
	return got, err
}

func (r *loadRuns) open(ctx context.Context) (err error) {
	if r.cluster, err = r.broker.open(); err != nil {
		return err
	}
	if r.topic, err = r.cluster.newTopic(r.load.partitions); err != nil || !r.cluster.hasWAL {
		return err
	}
	return r.cluster.growWAL(ctx, r.topic, r.load.partitions)
}

func (r *loadRuns) close() error {
	c := r.cluster
	if r.cluster = nil; c == nil {
		return nil
	}
	return c.close()
}

// references returns the contenders that show what the machine permits.
func (l namedLoad) references(ctx context.Context, s *session, count int) (all []contender) {
	if !l.withConsumer {
		all = append(all, contender{bareWAL, func() (sample, error) {
			return s.withBareWAL(ctx, count, l.partitions, func(e endpoint) (sample, error) {
				return l.cost(ctx, meter{endpoint: e}, topicName, s.cfg.duration)
			})
		}})
	}
	if l.withRawDisk && count == 1 {
		all = append(all, contender{rawDisk, func() (sample, error) {
			return rawRate(ctx, s.dir, l.partitions, mib, s.cfg.duration/4, s.cfg.duration)
		}})
	}
	return all
}

// cost measures the load on a topic, after a warm-up of half the duration. With a consumer, the
// throughput and the latencies are those of the consumer.
func (l load) cost(ctx context.Context, m meter, topic string, duration time.Duration) (_ sample, err error) {
	cfg := l.config(m.endpoint, topic, 0, duration/2)
	cfg.PIDs = nil
	client, err := bench.Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, client.Close(context.WithoutCancel(ctx))) }()

	// The warm-up is a measurement of its own, so that the CPU time covers exactly the records of
	// the next one, including those that are acknowledged after its time is over.
	if _, err := client.Measure(ctx, cfg.Load); err != nil {
		return nil, err
	}
	cfg.Duration = duration
	var r *bench.Result
	used, err := m.during(func() (err error) {
		r, err = client.Measure(ctx, cfg.Load)
		return err
	})
	if err != nil {
		return nil, err
	}

	stream := r.Produce
	if l.withConsumer {
		stream = r.Consume
	}
	got := used.per(stream.Latency.Count)
	maps.Copy(got, sample{
		throughput: stream.MiBPerSecond, p50: stream.Latency.P50Ms, p99: stream.Latency.P99Ms, p999: stream.Latency.P999Ms,
		batchSize: stream.MeanBatchBytes / (1 << 10),
	})
	return got, nil
}

// printRatios prints the medians of each subject, and the median of each round's ratio to the
// release and to Kafka, with the range of those ratios.
func printRatios(v values, out io.Writer) {
	measures := []string{throughput, totalCPU, cpuPerRecord, p50, p99, peakResident}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	line := func(title string, of func(measure string) string) {
		fmt.Fprint(w, "  ", title)
		for _, measure := range measures {
			fmt.Fprint(w, "\t", of(measure))
		}
		fmt.Fprintln(w)
	}

	line("", func(measure string) string { return measure })
	for _, subject := range slices.Sorted(maps.Keys(v)) {
		line(subject, func(measure string) string { return number(v.median(subject, measure)) })
		for _, other := range []string{latestRelease, kafka} {
			if subject == other || subject == kafka || v[other] == nil {
				continue
			}
			line("  ÷ "+other, func(measure string) string {
				ratios := roundRatios(v, measure, subject, other)
				if len(ratios) == 0 {
					return noFigure
				}
				return fmt.Sprintf("%.2f (%.2f to %.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios))
			})
		}
	}
	_ = w.Flush() // like all other output, it is not checked
}
