package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/test/compat"
)

// smallSettings keep the directories small, and give a short log several segments and snapshots.
var smallSettings = []string{
	"disk.reserve.bytes=4096",
	"log.segment.entries=16",
	"log.retention.check.interval.ms=100",
	"offsets.topic.num.partitions=2",
	"transaction.state.log.num.partitions=2",
	"group.initial.rebalance.delay.ms=0",
	"log.cleaner.backoff.ms=100",
	"wal.bytes=1048576",
}

// settleTime lets the nodes write snapshots and recovery points and remove deleted files.
const settleTime = 2 * time.Second

// workload drives a cluster and notes in the manifest what the cluster acknowledges. After the
// first error its methods do nothing.
type workload struct {
	ctx      context.Context
	binary   string
	cluster  *brokerproc.Cluster
	client   *compat.Client
	manifest *compat.Manifest
	// timestamp is that of the last batch, in ms. Each batch has a later one.
	timestamp int64
	err       error
}

// startWorkload starts an empty cluster in dir. The caller must call close.
func startWorkload(ctx context.Context, binary, dir string, nodes int) (*workload, error) {
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{Binary: binary, Dir: dir, Nodes: nodes, Set: smallSettings})
	if err != nil {
		return nil, err
	}
	client, err := compat.NewClient(cluster.Addrs())
	if err != nil {
		return nil, errors.Join(err, cluster.Close())
	}

	w := &workload{ctx: ctx, binary: binary, cluster: cluster, client: client, timestamp: time.Now().UnixMilli()}
	w.manifest = &compat.Manifest{
		Nodes: nodes, Founders: cluster.Config(0).Founders,
		BrokerConfigs: map[string]map[string]string{}, Topics: map[string]*compat.Topic{},
		Groups: map[string]map[string]compat.Commit{},
	}
	return w, nil
}

func (w *workload) close() {
	w.client.Close()
	_ = w.cluster.Close()
}

// runWorkload starts a cluster in dir, fills it and stops it.
func runWorkload(ctx context.Context, binary, dir string, f fixture) (*compat.Manifest, error) {
	boot, err := broker.BootID()
	if err != nil {
		return nil, err
	}
	w, err := startWorkload(ctx, binary, dir, f.nodes)
	if err != nil {
		return nil, err
	}
	defer w.close()

	w.manifest.Killed = f.killed
	w.manifest.BootID = boot[:]
	w.fill()
	if f.nodes == 1 && !f.killed {
		w.backUp(dir)
	}
	w.stop(f.killed)
	w.requireFile("groups/*/*.prefix", "")
	w.requireFile("groups/*/*.keys", "")
	if f.killed {
		w.manifest.InWAL = recordValue("payments", 0, w.manifest.Topics["payments"].Partitions[0].EndOffset-1)
		w.requireFile("wal/*", w.manifest.InWAL)
	}
	w.manifest.StoppedAt = time.Now().UTC()
	return w.manifest, w.err
}

// fill writes one of everything that a data directory can hold.
func (w *workload) fill() {
	w.awaitReady()
	w.setBrokerConfig("", "log.retention.ms", "2592000000")
	w.setBrokerConfig("", "producer.id.expiration.ms", "172800000")
	w.setBrokerConfig("1", "message.max.bytes", "2097152")

	w.createTopic("payments", 2, -1, map[string]string{"retention.ms": "-1", "segment.ms": "86400000"})
	w.alterTopic("payments", "max.message.bytes", "65536")
	w.alterTopic("payments", "segment.ms", "")
	// A start reads the log from the last snapshot on, so only snapshots know the early producer.
	early, steady, bumped := w.newProducer("payments", 0), w.newProducer("payments", 0), w.newProducer("payments", 0)
	w.send(early, 6)
	for range 6 {
		w.send(steady, 2)
		w.send(bumped, 1)
	}
	w.send(&producer{topic: "payments", partition: 1, id: -1, epoch: -1, sequence: -1}, 3)
	w.commit("billing", "payments", 0, 3, "overwritten")
	w.fillDeleted()
	w.fillKeyed()

	// The restart adds terms, leader epochs and producer ID blocks.
	w.restart()
	bumped.epoch, bumped.sequence = 1, 0
	w.send(bumped, 2)
	w.send(steady, 14)

	w.createTopic("codecs", 1, -1, nil)
	for _, codec := range codectest.Codecs {
		p := w.newProducer("codecs", 0)
		p.codec = &codec
		w.send(p, 1)
	}
	w.createTopic("grown", 1, -1, map[string]string{"min.insync.replicas": fmt.Sprint(w.manifest.Nodes)})
	w.send(w.newProducer("grown", 0), 1)
	w.growTopic("grown", 3)
	w.send(w.newProducer("grown", 2), 1)
	w.createTopic("unreplicated", 1, 1, nil)
	w.send(w.newProducer("unreplicated", 0), 2)
	w.fillTrimmed()
	w.fillVersion3()
	w.manifest.Version5 = &compat.Version5Data{}
	w.fillVersion4()
	w.fillDelayedQueue()
	w.do("fill the outbox", w.fillOutbox)
	w.consumeInGroup("audit", "codecs")
	w.commit("billing", "payments", 1, 2, "")
	time.Sleep(settleTime)

	// After kill -9, these writes lie above the recovery points.
	w.commit("billing", "payments", 0, 41, "invoice 41")
	w.alterTopic("codecs", "retention.bytes", "1073741824")
	w.work(func(offset int64) int8 { return []int8{compat.Release, compat.Accept}[offset%2] })
	w.addJobs(2)
	w.send(steady, 2)
}

// fillDeleted leaves a deleted topic, a topic that reuses a deleted topic's name, and a deleted
// group.
func (w *workload) fillDeleted() {
	for _, topic := range []string{"deleted", "recreated"} {
		w.createTopic(topic, 1, -1, map[string]string{"retention.ms": "-1"})
		w.send(w.newProducer(topic, 0), 3)
		w.commit("billing", topic, 0, 2, "")
		w.deleteTopic(topic)
	}
	w.createTopic("recreated", 1, -1, nil)
	w.send(w.newProducer("recreated", 0), 1)
	w.commit("retired", "payments", 0, 1, "")
	w.deleteGroup("retired")
}

// fillTrimmed leaves a log that has lost its first segment, with all batches of one producer, and
// that starts in the middle of a batch.
func (w *workload) fillTrimmed() {
	w.createTopic("trimmed", 1, -1, nil)
	w.send(w.newProducer("trimmed", 0), 2)
	w.send(w.newProducer("trimmed", 0), 32)
	w.trim("trimmed", 0, 20*recordsPerBatch+1)
}

// fillKeyed leaves a compacted topic with old and replaced records, and a topic whose idempotency
// keys are partly in key runs and partly only in the log.
func (w *workload) fillKeyed() {
	w.createTopic("compacted", 1, -1, map[string]string{"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.0"})
	p := w.newProducer("compacted", 0)
	p.keys = uniqueKeys
	w.send(p, 3)
	p.keys = sameKeys
	w.send(p, 32)

	w.createTopic("deduplicated", 1, -1, map[string]string{"dedup.by": "key"})
	p = w.newProducer("deduplicated", 0)
	p.keys = uniqueKeys
	w.send(p, 20)
}

func (w *workload) backUp(dir string) {
	w.manifest.HasBackup = true
	w.run("backup", filepath.Join(dir, compat.BackupDir))
}

// command prepares a client command of the release for the cluster.
func (w *workload) command(args ...string) *exec.Cmd {
	return exec.CommandContext(w.ctx, w.binary, append(args, "-b", w.cluster.Addr(0))...)
}

func (w *workload) run(args ...string) {
	w.do(strings.Join(args, " "), func() error {
		if out, err := w.command(args...).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// runUntil runs a command that does not end by itself, while done returns a retriable error.
func (w *workload) runUntil(args []string, done func() error) {
	if w.err != nil {
		return
	}
	service := w.command(args...)
	if w.err = service.Start(); w.err != nil {
		return
	}

	w.do("wait for "+strings.Join(args, " "), done)
	w.err = errors.Join(w.err, service.Process.Signal(os.Interrupt), service.Wait())
}

// requireFile fails unless each data directory has a file that matches pattern and contains text.
func (w *workload) requireFile(pattern, text string) {
	for node := range w.manifest.Nodes {
		w.do("find "+pattern, func() error {
			paths, _ := filepath.Glob(filepath.Join(w.cluster.Config(node).Data, pattern))
			for _, path := range paths {
				if content, err := os.ReadFile(path); err != nil || strings.Contains(string(content), text) {
					return err
				}
			}
			return fmt.Errorf("node %d has no such file with %q", node+1, text)
		})
	}
}

// do runs a step unless an earlier one has failed, and retries it after retriable errors.
func (w *workload) do(what string, step func() error) {
	if w.err != nil {
		return
	}
	if err := compat.Retry(w.ctx, step); err != nil {
		w.err = fmt.Errorf("%s: %w", what, err)
	}
}

// awaitReady waits for all nodes and takes the first producer ID of each, which is the ID that a
// node would issue again if it lost track of its producer ID blocks.
func (w *workload) awaitReady() {
	w.do("start", func() error {
		if _, err := w.cluster.AwaitReady(w.ctx); err != nil {
			return err
		}
		m, err := w.client.Admin.BrokerMetadata(w.ctx)
		w.manifest.ClusterID = m.Cluster
		return err
	})
	for node := range w.manifest.Nodes {
		w.newProducerID(node)
	}
}

func (w *workload) restart() {
	w.stop(false)
	for node := range w.manifest.Nodes {
		w.do("restart", func() error { return w.cluster.Start(node) })
	}
	w.awaitReady()
}

func (w *workload) stop(kill bool) {
	w.do("stop", func() error {
		if !kill {
			return w.cluster.Terminate(w.ctx)
		}
		var errs []error
		for node := range w.manifest.Nodes {
			errs = append(errs, w.cluster.Node(node).Kill())
		}
		return errors.Join(errs...)
	})
}
