package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/compat"
)

const (
	// checkpointGroup has the copier's checkpoints, and copiedGroup is a consumer group of the source.
	checkpointGroup = "oncemq-mirror"
	copiedGroup     = "shipping"
)

// fillVersion4 writes what came with cluster version 4.
func (w *workload) fillVersion4() {
	w.manifest.Version4 = &compat.Version4Data{}
	w.alterTopic("payments", "producer.sequence.reuse", "reject")
	w.fillQueue()
	w.do("fill the mirrors", w.fillMirrors)
}

// fillQueue leaves a share group with accepted, rejected and released records. A new segment
// follows, so only a snapshot knows them.
func (w *workload) fillQueue() {
	const first = 2
	queue := &w.manifest.Version4.Queue
	w.createUnlistedTopic(compat.QueueDeadLetters, 1, map[string]string{"errors.deadletterqueue.group.enable": "true"})
	w.createUnlistedTopic(compat.QueueTopic, 1, nil)
	w.do("find the queue", func() error {
		topics, err := w.client.Admin.ListTopics(w.ctx, compat.QueueTopic)
		id := topics[compat.QueueTopic].ID
		queue.TopicID = id[:]
		return cmp.Or(err, topics.Error())
	})

	queue.FirstOffset = first
	queue.Unfinished = map[int64]int16{}
	w.addJobs(10)
	w.run("group", "alter", compat.ShareGroup, "--config", "errors.deadletterqueue.topic.name="+compat.QueueDeadLetters,
		"--config", "errors.deadletterqueue.copy.record.enable=true")
	w.run("group", "reset", compat.ShareGroup, "--share", "--topic", compat.QueueTopic, "--to", strconv.Itoa(first), "--execute")

	w.work(func(offset int64) int8 {
		return cmp.Or(map[int64]int8{4: compat.Release, 5: compat.Reject, 8: compat.Release}[offset], compat.Accept)
	})
	w.addJobs(18)
}

// addJobs produces n records to the queue, one at a time.
func (w *workload) addJobs(n int) {
	queue := &w.manifest.Version4.Queue
	for range n {
		w.do("add a job", func() error {
			job := rawclient.Plain([]byte(compat.JobValue(queue.EndOffset)))
			job.Timestamp = time.Now().UnixMilli()
			_, err := w.client.Produce(w.ctx, compat.QueueTopic, 0, job.Bytes())
			return err
		})

		if queue.EndOffset >= queue.FirstOffset {
			queue.Unfinished[queue.EndOffset] = 0
		}
		queue.EndOffset++
	}
}

// work takes one delivery from the queue, and acknowledges it as decide says.
func (w *workload) work(decide func(offset int64) int8) {
	queue := &w.manifest.Version4.Queue
	w.do("work on the queue", func() error {
		counts, err := w.client.Work(w.ctx, queue.Subscription(), decide)
		for offset, count := range counts {
			switch decide(offset) {
			case compat.Release:
				queue.Unfinished[offset] = count
			case compat.Reject:
				queue.DeadLetters = append(queue.DeadLetters, compat.JobValue(offset))
				fallthrough
			default:
				delete(queue.Unfinished, offset)
			}
		}
		return err
	})
}

// fillMirrors copies two topics from another cluster of the release. The gaps of the first round
// become part of the batches before them. The second round begins with a gap, which needs a filler.
func (w *workload) fillMirrors() error {
	dir, err := os.MkdirTemp("", "compat")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	source, err := startWorkload(w.ctx, w.binary, dir, 1)
	if err != nil {
		return err
	}
	defer source.close()

	source.awaitReady()
	source.setBrokerConfig("", "transactions.enable", "true")
	source.createTopic(compat.PlainMirror, 1, 1, nil)
	source.createTopic(compat.KeyedMirror, 1, 1, map[string]string{"dedup.by": "key"})
	data := w.manifest.Version4
	data.SourceCluster = source.manifest.ClusterID
	data.Mirrors = map[string]compat.Mirror{}

	source.order("order 1", kgo.TryCommit)
	source.order("order 2", kgo.TryAbort)
	source.order("order 3", kgo.TryCommit)
	source.sendKeyed(compat.KeyedMirror, "refund 1", "refund 2", "refund 1")
	source.run("group", "reset", copiedGroup, "--topic", compat.PlainMirror, "--to", "2", "--execute")
	w.copyFrom(source, map[string]int64{compat.PlainMirror: 6, compat.KeyedMirror: 3})

	source.order("order 4", kgo.TryAbort)
	source.sendKeyed(compat.KeyedMirror, "refund 3", "refund 2", "refund 4", "refund 3")
	w.copyFrom(source, map[string]int64{compat.PlainMirror: 8, compat.KeyedMirror: 7})

	data.Mirrors[compat.PlainMirror] = compat.Mirror{EndOffset: 8, Values: map[int64]string{0: "order 1", 4: "order 3"}}
	data.Mirrors[compat.KeyedMirror] = compat.Mirror{
		EndOffset: 7, Values: map[int64]string{0: "refund 1", 1: "refund 2", 3: "refund 3", 5: "refund 4"},
	}
	w.learnAndPromote(source)
	w.noteCommits(copiedGroup)
	w.noteCommits(checkpointGroup)
	return errors.Join(source.err, w.err)
}

// order writes a transaction with one record to the topic of PlainMirror.
func (w *workload) order(value string, end kgo.TransactionEndTry) {
	w.do("write "+value, func() error {
		cl, err := w.client.NewKafkaClient(kgo.TransactionalID("shop"))
		if err != nil {
			return err
		}
		defer cl.Close()

		if err := cl.BeginTransaction(); err != nil {
			return err
		}
		record := &kgo.Record{Topic: compat.PlainMirror, Key: []byte(value), Value: []byte(value)}
		return cmp.Or(cl.ProduceSync(w.ctx, record).FirstErr(), cl.EndTransaction(w.ctx, end))
	})
}

// sendKeyed writes one batch in which each value is also its record's key.
func (w *workload) sendKeyed(topic string, values ...string) {
	b := rawclient.Plain()
	for _, value := range values {
		b.Records = append(b.Records, []byte(value))
	}
	b.Keys = b.Records
	b.Timestamp = time.Now().UnixMilli()

	w.do("write to "+topic, func() error {
		_, err := w.client.Produce(w.ctx, topic, 0, b.Bytes())
		return err
	})
}

// copyFrom runs the copier until the checkpoint of each mirror has its end offset.
func (w *workload) copyFrom(source *workload, ends map[string]int64) {
	w.copyUntil(source, func() error {
		checkpoints, err := w.client.Admin.FetchOffsets(w.ctx, checkpointGroup)
		for topic, end := range ends {
			if got := checkpoints[topic][0].At; got != end {
				return fmt.Errorf("%s is at %d, want %d: %w", topic, got, end, kerr.OffsetNotAvailable)
			}
		}
		return err
	})
}

// copyUntil runs the copier while done returns a retriable error.
func (w *workload) copyUntil(source *workload, done func() error, flags ...string) {
	if source.err != nil {
		return
	}
	args := []string{"mirror", "run", "--from", source.cluster.Addr(0), "--interval", "1s"}
	w.runUntil(append(args, flags...), done)
}

// noteCommits adds the offsets that the copier has committed for a group to the manifest.
func (w *workload) noteCommits(group string) {
	w.do("fetch the offsets of "+group, func() error {
		offsets, err := w.client.Admin.FetchOffsets(w.ctx, group)
		if err == nil && len(offsets) == 0 {
			return errors.New("there are none")
		}

		offsets.Each(func(o kadm.OffsetResponse) {
			w.noteCommit(group, o.Topic, o.Partition, compat.Commit{Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata})
		})
		return cmp.Or(err, offsets.Error())
	})
}
