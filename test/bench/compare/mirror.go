//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

const (
	// backlogPerSecond is the number of records in a backlog, for each second of --duration.
	backlogPerSecond = 64 << 10
	// warmUpRounds come before the measured ones, so that the JVMs have compiled their code.
	warmUpRounds = 2
)

// The subjects of the row mirror.
const (
	copier        = "oncemq mirror"
	mirrorMaker   = "MirrorMaker 2"
	directProduce = "Produce"
)

// The figures of the row mirror.
var (
	catchUpToProduce     = pairedRatio(throughput, copier, directProduce)
	catchUpToMirrorMaker = pairedRatio(throughput, copier, mirrorMaker)
	lagToProduce         = pairedRatio(p99, copier, directProduce)
)

func mirrorRows() []row {
	return []row{
		{name: "mirror", title: "a mirror of Kafka on three nodes", section: mirrors,
			measure: (*session).mirror, targets: []target{
				atLeast("catch-up", catchUpToProduce, 0.8, "× Produce"),
				atLeast("catch-up", catchUpToMirrorMaker, 1, "× MirrorMaker 2"),
				atMost("p99 lag", lagToProduce, 3, "× the p99 of Produce")}},
	}
}

// mirrorBench is one node of Kafka with the topic topicName, and the three nodes that copy it.
type mirrorBench struct {
	*session
	source, destination           endpoint
	sourceAdmin, destinationAdmin *kadm.Client
	mirrorMaker                   *apachekafka.Process // paused between its turns
}

// mirror measures catch-up, and then the lag at half the rate of catch-up.
func (s *session) mirror(ctx context.Context, v values) error {
	return s.withKafkaNodes(ctx, 1, nil, func(source endpoint) error {
		return s.withNodes(ctx, clusterOf(replicas), func(n *nodes) error {
			b := &mirrorBench{session: s, source: source, destination: n.endpoint()}
			return b.compare(ctx, v)
		})
	})
}

func (b *mirrorBench) compare(ctx context.Context, v values) (err error) {
	if b.sourceAdmin, err = b.source.newAdmin(); err != nil {
		return err
	}
	defer b.sourceAdmin.Close()
	if b.destinationAdmin, err = b.destination.newAdmin(); err != nil {
		return err
	}
	defer b.destinationAdmin.Close()

	if _, err := b.source.createTopic(ctx, topicName, bulkLoad.partitions, nil); err != nil {
		return err
	}
	if err := b.compareCatchUp(ctx, v); err != nil {
		return err
	}
	return b.compareLag(ctx, v, int(v.median(copier, recordRate)/2))
}

// compareCatchUp gives the source a new backlog in each round, which both copy in turn.
func (b *mirrorBench) compareCatchUp(ctx context.Context, v values) (err error) {
	if b.mirrorMaker, err = b.startMirrorMaker(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.mirrorMaker.Kill()) }()
	if err := b.mirrorMaker.Pause(); err != nil {
		return err
	}

	records := int64(b.cfg.duration.Seconds() * backlogPerSecond)
	fmt.Fprintln(b.out, "  warming up")
	for round := -warmUpRounds; round < b.cfg.rounds; round++ {
		backlog, err := b.replaceBacklog(ctx, records)
		if err != nil {
			return err
		}

		contenders := []contender{
			{mirrorMaker, func() (sample, error) { return b.catchUpMirrorMaker(ctx, backlog) }},
			{copier, func() (sample, error) { return b.catchUpCopier(ctx, backlog) }},
			{directProduce, func() (sample, error) { return b.produceBacklog(ctx, records) }},
		}
		for turn := range contenders {
			c := contenders[(round+warmUpRounds+turn)%len(contenders)]
			b.syncDisk()
			got, err := c.run()
			if err != nil {
				return fmt.Errorf("%s: %w", c.subject, err)
			}
			if round >= 0 {
				b.record(v, c.subject, got)
			}
		}
	}
	return nil
}

// backlog is what the source has of each partition.
type backlog struct{ starts, ends kadm.ListedOffsets }

// copied returns how many of the backlog's records a copy with these end offsets has.
func (l backlog) copied(ends map[int32]kadm.ListedOffset) (records int64) {
	for partition, end := range ends {
		records += max(end.Offset-l.starts[topicName][partition].Offset, 0)
	}
	return records
}

// replaceBacklog deletes the source's records, and writes new ones.
func (b *mirrorBench) replaceBacklog(ctx context.Context, records int64) (l backlog, err error) {
	if l.starts, err = b.sourceEnds(ctx); err != nil {
		return l, err
	}
	deleted, err := b.sourceAdmin.DeleteRecords(ctx, l.starts.Offsets())
	if err = errors.Join(err, deleted.Error()); err != nil {
		return l, fmt.Errorf("delete the last backlog: %w", err)
	}

	if _, err := sendBacklog(ctx, b.source, topicName, records); err != nil {
		return l, err
	}
	l.ends, err = b.sourceEnds(ctx)
	return l, err
}

func (b *mirrorBench) sourceEnds(ctx context.Context) (kadm.ListedOffsets, error) {
	ends, err := b.sourceAdmin.ListEndOffsets(ctx, topicName)
	if err = errors.Join(err, ends.Error()); err != nil {
		return nil, fmt.Errorf("list the source's offsets: %w", err)
	}
	return ends, nil
}

// sendBacklog produces at least a number of records, flat out.
func sendBacklog(ctx context.Context, e endpoint, topic string, records int64) (sample, error) {
	cfg := bulkLoad.config(e, topic, 0, 0)
	cfg.Records = records
	r, err := measureOnce(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return rateSample(r.Produce.RecordsPerSecond), nil
}

func rateSample(recordsPerSecond float64) sample {
	return sample{recordRate: recordsPerSecond, throughput: recordsPerSecond * recordBytes / mib}
}

func (b *mirrorBench) produceBacklog(ctx context.Context, records int64) (sample, error) {
	return b.withOrdinaryTopic(ctx, func(topic string) (sample, error) { return sendBacklog(ctx, b.destination, topic, records) })
}

// withOrdinaryTopic calls f with a new topic of the destination, and then deletes the topic.
func (b *mirrorBench) withOrdinaryTopic(ctx context.Context, f func(topic string) (sample, error)) (sample, error) {
	const topic = "ordinary"
	if _, err := b.destination.createTopic(ctx, topic, bulkLoad.partitions, nil); err != nil {
		return nil, err
	}
	got, err := f(topic)
	return got, errors.Join(err, b.destination.removeTopic(ctx, topic))
}

func (b *mirrorBench) catchUpCopier(ctx context.Context, l backlog) (sample, error) {
	return b.withCopier(ctx, func(p *apachekafka.Process) (sample, error) { return b.awaitCopy(ctx, p, topicName, l) })
}

// withCopier calls f while `oncemq mirror run` copies to a new mirror, and then deletes the mirror.
func (b *mirrorBench) withCopier(ctx context.Context, f func(*apachekafka.Process) (sample, error)) (sample, error) {
	p, err := apachekafka.StartProcess(filepath.Join(b.dir, "copier.log"), b.cfg.binary, "mirror", "run",
		"--from", b.source.addrs[0], "--topics", topicName, "-b", strings.Join(b.destination.addrs, ","))
	if err != nil {
		return nil, err
	}
	got, err := f(p)
	return got, errors.Join(err, p.Kill(), b.destination.removeTopic(ctx, topicName))
}

func (b *mirrorBench) catchUpMirrorMaker(ctx context.Context, l backlog) (sample, error) {
	if err := b.mirrorMaker.Resume(); err != nil {
		return nil, err
	}
	got, err := b.awaitCopy(ctx, b.mirrorMaker, "source."+topicName, l)
	return got, errors.Join(err, b.mirrorMaker.Pause())
}

// awaitCopy returns the rate at which a process copies a backlog to a topic.
func (b *mirrorBench) awaitCopy(ctx context.Context, p *apachekafka.Process, topic string, l backlog) (sample, error) {
	rate, err := awaitRecords(ctx, p, l.copied(l.ends[topicName]), func() int64 {
		ends, _ := b.destinationAdmin.ListEndOffsets(ctx, topic) // it fails until the topic exists
		return l.copied(ends[topic])
	})
	return rateSample(rate), err
}
