package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

const (
	// checkpointInterval is the copier's --interval.
	checkpointInterval = time.Second
	// roundsPerPhase is how much the ledger writes before and after each kill: once in each codec.
	roundsPerPhase = 5
)

// migration moves from three nodes of Apache Kafka to OnceMQ with the commands of `oncemq mirror`.
// A ledger and Kafka Streams write to Kafka, while a node on each side and the copier are killed.
type migration struct {
	f      *fixture
	topics map[string]bool // of the source, with whether they are compacted
	groups []string        // the consumer groups
	source []string        // the flags that name the source
	flags  []string        // further ones of the copier

	nodes   *apachekafka.Cluster
	kafka   *cluster
	ledger  *ledger
	streams *exactlyOnce
	copier  *program
}

func migrationSteps(f *fixture) []step {
	// Each request and each new segment costs CPU time in three JVMs, so the load is light.
	e := streamsExactlyOnce(f, "commit.interval.ms=500", "repartition.purge.interval.ms=2000",
		"topic.segment.ms=5000", "topic.max.compaction.lag.ms=5000")
	e.tick = 100 * time.Millisecond
	e.counts = make(map[string]int)
	m := &migration{f: f, streams: e, topics: ledgerTopics(), groups: []string{drainedGroup, countGroup}}
	maps.Copy(m.topics, map[string]bool{textTopic: false, countsTopic: false, streamsRepartition: false, streamsChangelog: true})

	return []step{
		{"start three nodes of Apache Kafka", sequence(f.enableTransactions, m.startKafka)},
		{"write until Kafka has compacted a topic, and start Kafka Streams", sequence(e.createTopics, e.restart, m.startLedger, e.underLoad(e.verify))},
		{"mirror check", m.check},
		{"mirror run: copy the backlog", e.underLoad(sequence(m.startCopier, m.awaitCheckpoint))},
		{"kill a node of Kafka", e.underLoad(sequence(m.killKafkaNode, m.awaitCheckpoint))},
		{"kill a node of OnceMQ", e.underLoad(m.killOnceMQNode)},
		{"kill the copier", e.underLoad(m.killCopier)},
		{"stop the clients, Kafka Streams in an open transaction", m.stopClients},
		{"mirror promote", m.promote},
		{"records and committed offsets are equal", m.compare},
		{"min.insync.replicas is copied", func(ctx context.Context) error {
			return f.oncemq.awaitSettings(ctx, paymentsTopic, "min.insync.replicas=2")
		}},
		{"Kafka Streams continues on OnceMQ exactly once", sequence(m.switchClients, e.restart, e.underLoad(e.verify))},
	}
}

func (m *migration) startKafka(ctx context.Context) (err error) {
	m.nodes, m.kafka, err = m.f.startKafka(ctx, 3,
		"min.insync.replicas=2",
		"broker.session.timeout.ms=5000", "broker.heartbeat.interval.ms=500",
		"log.cleaner.backoff.ms=500", "log.initial.task.delay.ms=500",
		"transaction.abort.timed.out.transaction.cleanup.interval.ms=500")
	if err != nil {
		return err
	}

	m.f.active = m.kafka
	m.source = []string{"--from", m.kafka.bootstrap()}
	return nil
}

func (m *migration) startLedger(ctx context.Context) (err error) {
	if m.ledger, err = startLedger(ctx, m.nodes, m.kafka); err != nil {
		return err
	}
	m.f.cleanups = append(m.f.cleanups, m.ledger.stop)
	return m.ledger.awaitHistory(ctx)
}

// check requires that nothing stands in the way, and that the transactional IDs are noticed.
func (m *migration) check(ctx context.Context) error {
	printed, err := m.runCheck(ctx)
	if err == nil && !strings.Contains(printed, ledgerID) {
		err = fmt.Errorf("the report lacks the transactional IDs that start with %s:\n%s", ledgerID, printed)
	}
	return err
}

func (m *migration) runCheck(ctx context.Context) (printed string, _ error) {
	return output(ctx, append([]string{m.f.binary, "mirror", "check"}, m.source...)...)
}

func (m *migration) startCopier(context.Context) (err error) {
	args := slices.Concat([]string{"run", "--interval", checkpointInterval.String()}, m.source, m.flags)
	m.copier, err = m.f.start("copier", m.f.mirror(args...)...)
	return err
}

// awaitCheckpoint lets the ledger write, and waits until `mirror status` shows a later checkpoint
// for every topic.
func (m *migration) awaitCheckpoint(ctx context.Context) error {
	if err := m.ledger.awaitRounds(ctx, roundsPerPhase); err != nil {
		return err
	}

	written := time.Now()
	return awaitEvery(ctx, checkpointInterval/2, func() error {
		printed, err := output(ctx, m.f.mirror("status", "--json")...)
		if err != nil {
			return err
		}

		behind := maps.Clone(m.topics)
		for line := range strings.Lines(printed) {
			if strings.HasPrefix(line, "oncemq: ") {
				continue // a warning, such as that a node is down
			}

			var status struct {
				Topic      string    `json:"topic"`
				Checkpoint time.Time `json:"checkpoint"`
			}
			if err := json.Unmarshal([]byte(line), &status); err != nil {
				return fmt.Errorf("%w: mirror status printed %q: %w", errWrongResult, line, err)
			}
			if status.Checkpoint.After(written) {
				delete(behind, status.Topic)
			}
		}
		if len(behind) > 0 {
			return fmt.Errorf("no new checkpoint of %s:\n%s", slices.Sorted(maps.Keys(behind)), printed)
		}
		return nil
	})
}

// killKafkaNode kills the first bootstrap server for good. Every node leads some partitions.
func (m *migration) killKafkaNode(context.Context) error { return m.nodes.Node(0).Kill() }

// killOnceMQNode kills the leader of a mirror, and starts it again once the copier has gone on.
func (m *migration) killOnceMQNode(ctx context.Context) error {
	var node int
	err := await(ctx, func() error {
		leader, _, err := m.f.oncemq.leader(ctx, highTopic, 0)
		node = int(leader) - 1
		return err
	})
	if err != nil {
		return err
	}

	if err := m.f.nodes.Node(node).Kill(); err != nil {
		return err
	}
	if err := m.awaitCheckpoint(ctx); err != nil {
		return err
	}
	return m.f.restartNodes(ctx, node)
}

func (m *migration) killCopier(ctx context.Context) error {
	if err := m.copier.kill(); err != nil {
		return err
	}
	if err := m.ledger.awaitRounds(ctx, roundsPerPhase); err != nil {
		return err
	}
	return sequence(m.startCopier, m.awaitCheckpoint)(ctx)
}

// stopClients leaves results that Kafka aborts when their transaction times out, and inputs that
// only OnceMQ's clients will process.
func (m *migration) stopClients(ctx context.Context) error {
	e := m.streams
	if err := m.ledger.stop(); err != nil {
		return err
	}
	if err := e.sendDuring(ctx, sequence(e.pauseInTransaction, e.kill)); err != nil {
		return err
	}
	if err := e.send(ctx, e.nextInputs()); err != nil {
		return err
	}
	return m.kafka.removeMembers(ctx, countGroup)
}

// promote leaves it to the command to wait for the open transactions and for the copier.
func (m *migration) promote(ctx context.Context) error {
	if _, err := output(ctx, append(m.f.mirror("promote"), m.source...)...); err != nil {
		return err
	}
	return m.copier.kill()
}

// compare retries reads that fail, because a leader can change on a loaded machine.
func (m *migration) compare(ctx context.Context) error {
	return await(ctx, func() error { return sequence(m.compareRecords, m.compareOffsets)(ctx) })
}

func (m *migration) compareRecords(ctx context.Context) error {
	for topic, compacted := range m.topics {
		want, err := describeTopic(ctx, m.kafka, topic, kgo.ReadCommitted(), compacted)
		if err != nil {
			return fmt.Errorf("on Kafka: %w", err)
		}

		// A copy has no aborted record at either isolation level.
		for _, level := range []kgo.IsolationLevel{kgo.ReadCommitted(), kgo.ReadUncommitted()} {
			got, err := describeTopic(ctx, m.f.oncemq, topic, level, compacted)
			if err != nil {
				return fmt.Errorf("on OnceMQ: %w", err)
			}
			if err := compare(topic, got, want); err != nil {
				return err
			}
		}
	}
	return nil
}

// describeTopic returns the bounds of each partition, and all that its copy must keep of each record.
// Each cluster compacts at its own pace, so of a compacted topic only each key's newest record counts.
func describeTopic(ctx context.Context, c *cluster, topic string, level kgo.IsolationLevel, compacted bool) ([]string, error) {
	starts, ends, err := c.bounds(ctx, topic)
	if err != nil {
		return nil, err
	}
	partitions, err := c.readIsolated(ctx, topic, level)
	if err != nil {
		return nil, err
	}

	var lines []string
	for i, records := range partitions {
		lines = append(lines, fmt.Sprintf("partition %d from offset %d to %d", i, starts[int32(i)].Offset, ends[int32(i)].Offset))

		newest := make(map[string]*kgo.Record)
		for _, r := range records {
			newest[string(r.Key)] = r
		}
		for _, r := range records {
			if !compacted || newest[string(r.Key)] == r {
				lines = append(lines, fmt.Sprintf("offset %d: %q=%q, tombstone %t, headers %q, time %d of type %d, codec %d",
					r.Offset, r.Key, r.Value, r.Value == nil, r.Headers, r.Timestamp.UnixMilli(), r.Attrs.TimestampType(), r.Attrs.CompressionType()))
			}
		}
	}
	return lines, nil
}

func (m *migration) compareOffsets(ctx context.Context) error {
	for _, group := range m.groups {
		want, wantErr := describeOffsets(ctx, m.kafka, group)
		got, gotErr := describeOffsets(ctx, m.f.oncemq, group)
		if err := errors.Join(wantErr, gotErr); err != nil {
			return err
		}
		if len(want) == 0 {
			return fmt.Errorf("%s has no offsets on Kafka", group)
		}
		if err := compare("offsets of "+group, got, want); err != nil {
			return err
		}
	}
	return nil
}

func describeOffsets(ctx context.Context, c *cluster, group string) (lines []string, err error) {
	committed, err := c.admin.FetchOffsets(ctx, group)
	if err = errors.Join(err, committed.Error()); err != nil {
		return nil, fmt.Errorf("fetch offsets of %s: %w", group, err)
	}
	for _, o := range committed.Sorted() {
		lines = append(lines, fmt.Sprintf("%s/%d at %d with %q", o.Topic, o.Partition, o.At, o.Metadata))
	}
	return lines, nil
}

// switchClients gives the applications OnceMQ's addresses, and stops Kafka so that none can use it.
func (m *migration) switchClients(context.Context) error {
	m.f.active = m.f.oncemq
	return m.nodes.Close()
}
