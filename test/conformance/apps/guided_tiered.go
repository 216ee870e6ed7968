package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

const (
	archiveTopic = "archive" // in remote storage
	// Each partition of archiveTopic has archivedRecords, with one segment for each.
	archivePartitions, archivedRecords = 2, 3
	remoteDir                          = "remote"
)

// tieredMigrationSteps migrate a topic whose records are all in slow remote storage. So a copier that
// resumes, and the promotion, must read its last record from there too.
func tieredMigrationSteps(f *fixture) []step {
	g := newGuided(f, apachekafka.Kafka37)
	g.topics[archiveTopic] = false

	start := g.startWith(
		"remote.log.storage.system.enable=true", "remote.log.manager.task.interval.ms=500", "log.retention.check.interval.ms=500",
		"remote.log.storage.manager.class.name=SlowStorage", "remote.log.storage.manager.class.path="+f.path(classesDir),
		"rsm.config.dir="+f.path(remoteDir), "remote.log.metadata.manager.listener.name=REPLICATION",
		"rlmm.config.remote.log.metadata.topic.replication.factor=1", "rlmm.config.remote.log.metadata.topic.num.partitions=1")

	return slices.Concat(
		[]step{
			{"start Kafka 3.7 with slow remote storage", sequence(g.download, g.buildStorage, start)},
			{"move a topic to remote storage", sequence(g.writeArchive, g.awaitRemote)},
		},
		g.copySteps(),
		[]step{
			{"the copier has logged the slow reads", g.checkSlowReadsLogged},
			{"records and committed offsets are equal", sequence(g.prepareOwnReads, g.compare)},
		})
}

func (g *guided) buildStorage(ctx context.Context) error {
	if err := os.Mkdir(g.f.path(remoteDir), 0o755); err != nil {
		return err
	}
	if err := g.f.writeLines(filepath.Join(remoteDir, "slow")); err != nil {
		return err
	}

	_, err := output(ctx, "javac", "-proc:none", "-cp", filepath.Join(g.lib, "*"), "-d", g.f.path(classesDir), g.f.source("tiered/SlowStorage.java"))
	return err
}

// writeArchive ends each partition with an aborted record, because the active segment stays local.
func (g *guided) writeArchive(ctx context.Context) error {
	err := g.kafka.createTopic(ctx, archiveTopic, archivePartitions, "remote.storage.enable=true", "local.retention.ms=1", "segment.bytes=131072")
	if err != nil {
		return err
	}
	producer, err := g.kafka.newClient(kgo.TransactionalID("archiver"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer producer.Close()

	for i := range archivedRecords + 1 {
		if err := producer.BeginTransaction(); err != nil {
			return err
		}
		for partition := range int32(archivePartitions) {
			r := &kgo.Record{Topic: archiveTopic, Partition: partition, Value: []byte(strings.Repeat(fmt.Sprint(i), 100_000))}
			if err := producer.ProduceSync(ctx, r).FirstErr(); err != nil {
				return err
			}
		}
		if err := producer.EndTransaction(ctx, kgo.TransactionEndTry(i < archivedRecords)); err != nil {
			return err
		}
	}
	return nil
}

// awaitRemote waits until the node has deleted its own copies of the committed records.
func (g *guided) awaitRemote(ctx context.Context) error {
	return await(ctx, func() error {
		segments, err := filepath.Glob(filepath.Join(g.nodes.Data(0), "data", archiveTopic+"-*", "*.log"))
		if err == nil && len(segments) != archivePartitions {
			err = fmt.Errorf("the local segments are %q, want one for each partition", segments)
		}
		return err
	})
}

// prepareOwnReads keeps the check's own fetches from expiring; SlowStorage.java says why they must not.
func (g *guided) prepareOwnReads(context.Context) error {
	g.kafka.fetchWait = 30 * time.Second
	return os.Remove(g.f.path(filepath.Join(remoteDir, "slow")))
}

func (g *guided) checkSlowReadsLogged(context.Context) error {
	const want = `reading them separately" topic=` + archiveTopic

	log, err := os.ReadFile(g.f.path("copier.log"))
	if err == nil && !strings.Contains(string(log), want) {
		err = fmt.Errorf("the copier's log lacks %q:\n%s", want, log)
	}
	return err
}
