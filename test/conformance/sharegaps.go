package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// gapTopics has a topic for each kind of gap, and knows what a share group must get from them.
type gapTopics struct {
	*shareCluster
	names   []string
	records []delivery
	aborted []delivery // which only read_uncommitted gets
}

func writeGapTopics(c *shareCluster) (*gapTopics, error) {
	g := &gapTopics{shareCluster: c}
	for _, kind := range []struct {
		topic string
		write func(topic string) error
	}{
		{"transactions", g.writeTransactions},
		{compactedName, g.writeCompacted},
		{"duplicates", g.writeDuplicates},
		{"deleted", g.writeDeleted},
		{"promoted", g.writePromotedMirror},
	} {
		if err := kind.write(kind.topic); err != nil {
			return nil, fmt.Errorf("write topic %s: %w", kind.topic, err)
		}
		g.names = append(g.names, kind.topic)
	}
	return g, nil
}

// want returns the deliveries at an isolation level.
func (g *gapTopics) want(isolation string) []delivery {
	if isolation == "read_committed" {
		return g.records
	}
	return slices.Concat(g.records, g.aborted)
}

// writeTransactions starts and ends the log with aborted records. Each transaction has two batches,
// with another producer's record between them.
func (g *gapTopics) writeTransactions(topic string) error {
	if err := errors.Join(brokerproc.EnableTransactions(g.ctx, g.nodes.Addrs()...), g.createTopic(topic, 1)); err != nil {
		return err
	}
	client, err := g.newClient(kgo.TransactionalID(topic))
	if err != nil {
		return err
	}
	defer client.Close()

	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit, kgo.TryCommit, kgo.TryAbort, kgo.TryAbort} {
		if err := client.BeginTransaction(); err != nil {
			return err
		}
		before, err1 := g.produceWith(client, topic, 0, "t1", "t2", "t3", "t4")
		between, err2 := g.produceWith(g.client, topic, 0, "plain")
		after, err3 := g.produceWith(client, topic, 0, "t5")
		if err := errors.Join(err1, err2, err3, client.EndTransaction(g.ctx, end)); err != nil {
			return err
		}

		g.records = append(g.records, between...)
		if end == kgo.TryCommit {
			g.records = slices.Concat(g.records, before, after)
		} else {
			g.aborted = slices.Concat(g.aborted, before, after)
		}
	}
	return nil
}

// writeCompacted has a partition for each codec.
func (g *gapTopics) writeCompacted(topic string) error {
	if err := g.createTopic(topic, int32(len(codecs)), "cleanup.policy=compact"); err != nil {
		return err
	}
	t := &compactedTopic{cluster: g.nodes}
	if err := t.produce(g.ctx, slices.Concat(compactedEpochs...)); err != nil {
		return err
	}
	if err := t.compact(g.ctx); err != nil {
		return err
	}

	for partition := range codecs {
		g.expect(topic, int32(partition), t.records)
	}
	return nil
}

// expect adds the records of a partition. values has "" in gaps.
func (g *gapTopics) expect(topic string, partition int32, values []string) {
	for offset, value := range values {
		if value != "" {
			g.records = append(g.records, delivery{topic: topic, partition: partition, offset: int64(offset), count: 1, value: value})
		}
	}
}

// writeDuplicates has the first, middle or last records of batches dropped, also at the log end.
func (g *gapTopics) writeDuplicates(topic string) error {
	if err := g.createTopic(topic, 1, "dedup.by=key", "dedup.conflict=drop"); err != nil {
		return err
	}

	var log keyedLog
	for _, keys := range []string{"abcd", "aefg", "hbci", "jkld", "mabc"} {
		lines, _ := log.add([]string{keys})
		var values []string
		for _, line := range lines {
			_, value, _ := strings.Cut(line, ":")
			values = append(values, value)
		}
		if _, err := g.produceWith(g.client, topic, 0, values...); err != nil {
			return err
		}
	}
	g.expect(topic, 0, log.values)
	return nil
}

// writeDeleted moves the log start offset into the second batch.
func (g *gapTopics) writeDeleted(topic string) error {
	const logStart = 6
	if err := g.createTopic(topic, 1); err != nil {
		return err
	}

	var all []delivery
	for range 3 {
		some, err := g.produceWith(g.client, topic, 0, "a", "b", "c", "d")
		if err != nil {
			return err
		}
		all = append(all, some...)
	}
	g.records = append(g.records, all[logStart:]...)

	var before kadm.Offsets
	before.AddOffset(topic, 0, logStart, -1)
	rows, err := g.admin.DeleteRecords(g.ctx, before)
	return errors.Join(err, rows.Error())
}

// writePromotedMirror has fillers and extended batches, also at the log end.
func (g *gapTopics) writePromotedMirror(topic string) error {
	options := rawclient.Options{ClientID: adminapi.CopierClientID, Timeout: commandTimeout}
	conn, err := rawclient.Dial(g.nodes.Addr(0), options)
	if err != nil {
		return err
	}
	defer conn.Close()
	log, err := createMirror(conn, topic)
	if err != nil {
		return err
	}

	leader, err := g.leader(topic)
	if err != nil {
		return err
	}
	if log.copier, err = rawclient.Dial(g.nodes.Addr(leader), options); err != nil {
		return err
	}
	defer log.copier.Close()

	batches, err := log.plan(slices.Concat(innerGaps, []shape{extended("lz4", 9), filler(batch.SpanMax)}))
	if err != nil {
		return err
	}
	if err := log.write(batches); err != nil {
		return err
	}
	for _, r := range log.records {
		g.records = append(g.records, delivery{topic: topic, offset: int64(r.offset), count: 1, value: r.value})
	}
	return errors.Join(log.setState(adminapi.MirrorSealed), log.setState(adminapi.MirrorPromoted))
}
