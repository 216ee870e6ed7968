//go:build integration

package nodesim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file gives the topics of a drill share groups, and has what an operator does with those.

// deadLetterQueue is the topic setting without which a topic accepts no dead letters.
const deadLetterQueue = "errors.deadletterqueue.group.enable"

// queue is the share group of one topic.
type queue struct {
	group string
	queuePolicy
	// background runs with the drill's clients, and foreground in drill.write and drill.drain.
	background []*worker
	foreground *worker
	// rejectsAll means that every record needs a dead letter. It is set while no worker runs.
	rejectsAll bool
	// advised has, by partition, the offset to which a recovery command has said to reset the group.
	advised map[int32]int64
	// kept, unless nil, is the offset in partition 0 whose hold the operator does not resolve, and
	// keptValues are the records of its key. Both are set while no client runs.
	kept       *int64
	keptValues []int64
}

func (s *drill) createDeadLetterTopic() {
	configs := map[string]string{deadLetterQueue: "true", "dedup.by": "header"}
	s.deadLetters = s.create("dlq.failed", topicSpec{retention: forever, replicas: s.anyPlacement(1), configs: configs})
	s.record(func(h *history) { h.deadLetterTopic = s.deadLetters.topic.name })
}

// workers returns the workers that run with the drill's clients.
func (s *drill) workers() (all []*worker) {
	for _, t := range s.topics {
		if t.queue != nil {
			all = append(all, t.queue.background...)
		}
	}
	return all
}

func (s *drill) addQueue(t *drillTopic) {
	newWorker := func(role string) *worker {
		return &worker{drillTopic: t, session: s.newSession(s.d.fork(), t.topic.name+role, t.topic.name)}
	}
	t.queue = &queue{
		group:      t.topic.name + "-workers",
		background: []*worker{newWorker("-worker0"), newWorker("-worker1")},
		foreground: newWorker("-drainer"),
		advised:    map[int32]int64{},
	}
	s.queued = append(s.queued, t)

	s.alterResource(kmsg.ConfigResourceTypeGroupConfig, t.queue.group, map[string]string{
		"errors.deadletterqueue.topic.name":         s.deadLetters.topic.name,
		"errors.deadletterqueue.copy.record.enable": "true",
	})

	policy := queuePolicy{attempts: 3, lockDuration: 2 * time.Second, ordered: s.ordered}
	if s.d.chance(60) {
		policy.backoff, policy.backoffMax = pick(s.d, 300*time.Millisecond, time.Second), pick(s.d, 1500*time.Millisecond, time.Minute)
	}
	s.setPolicy(t, policy)
}

// setPolicy configures a share group before its first delivery.
func (s *drill) setPolicy(t *drillTopic, policy queuePolicy) {
	t.queue.queuePolicy = policy
	s.record(func(h *history) { h.policies[t.topic.name] = policy })

	s.alterResource(kmsg.ConfigResourceTypeGroupConfig, t.queue.group, map[string]string{
		"share.delivery.count.limit":    fmt.Sprint(policy.attempts),
		"share.record.lock.duration.ms": fmt.Sprint(millis(policy.lockDuration)),
		"share.retry.backoff.ms":        fmt.Sprint(millis(policy.backoff)),
		"share.retry.backoff.max.ms":    fmt.Sprint(max(millis(policy.backoffMax), 1)),
	})
	if policy.ordered {
		s.alterResource(kmsg.ConfigResourceTypeGroupConfig, t.queue.group, map[string]string{"share.order": "key"})
	}
}

// doubtOffsets notes a command that may have lost or moved committed offsets and delivery state.
func (s *drill) doubtOffsets() {
	s.commitsInDoubt = true
	s.record(func(h *history) { h.rewinds = append(h.rewinds, s.now()) })
}

// adviseReset notes that a plan has told the operator to reset a group, which may be a share group.
func (s *drill) adviseReset(group string, partition int32, offset int64) {
	for _, t := range s.queued {
		if t.queue.group == group {
			s.counts["operator: resets a share group as advised"]++
			t.queue.advised[partition] = offset
		}
	}
}

// resetQueue sets a partition's start offset, once the group has no members.
func (s *drill) resetQueue(t *drillTopic, partition int32, offset int64) {
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: t.queue.group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: t.topic.name, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: offset}},
	}}}

	s.changeQueue(t, map[int32]int64{partition: offset}, req, func(resp kmsg.Response) int16 {
		r := resp.(*kmsg.AlterShareGroupOffsetsResponse)
		if r.ErrorCode != 0 {
			return r.ErrorCode
		}
		return r.Topics[0].Partitions[0].ErrorCode
	})
}

// deleteQueue deletes a share group's offsets, after which it starts with the earliest records.
func (s *drill) deleteQueue(t *drillTopic) {
	starts := map[int32]int64{}
	for partition := range t.partitions() {
		starts[partition] = 0
	}
	req := &kmsg.DeleteShareGroupOffsetsRequest{GroupID: t.queue.group, Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: t.topic.name}}}

	s.changeQueue(t, starts, req, func(resp kmsg.Response) int16 {
		r := resp.(*kmsg.DeleteShareGroupOffsetsResponse)
		if r.ErrorCode != 0 {
			return r.ErrorCode
		}
		if code := r.Topics[0].ErrorCode; code != kerr.UnknownTopicOrPartition.Code { // an earlier attempt has deleted them
			return code
		}
		return 0
	})
}

// changeQueue repeats a request to the group's coordinator that gives partitions new start offsets.
func (s *drill) changeQueue(t *drillTopic, starts map[int32]int64, req kmsg.Request, code func(kmsg.Response) int16) {
	what, began := fmt.Sprintf("%s of %s to %v", kmsg.NameForKey(req.Key()), t.queue.group, starts), s.now()
	s.note("the operator runs %s", what)
	if !s.insist(what, func() error {
		resp, _ := s.roundtrip(t.coordinatorOf(t.queue.group), req)
		if resp == nil {
			return errors.New("no response")
		}
		return kerr.ErrorForCode(code(resp))
	}) {
		return
	}

	s.record(func(h *history) {
		for partition, offset := range starts {
			h.ops = append(h.ops, &op{kind: shareReset, topic: t.topic.name, partition: partition, offset: offset, start: began, end: s.now()})
		}
	})
}

// drain requires that a topic's share group finishes the records of a snapshot.
func (s *drill) drain(t *drillTopic, snapshot []*op) {
	q := t.queue
	for _, partition := range slices.Sorted(maps.Keys(q.advised)) {
		s.resetQueue(t, partition, q.advised[partition])
	}
	clear(q.advised)

	if s.workUntilDrained(t, snapshot) {
		s.readDrained(t, snapshot)
	}
}

func (s *drill) workUntilDrained(t *drillTopic, snapshot []*op) bool {
	q, d := t.queue, s.d.fork()
	defer q.foreground.exit(d)

	// An ordered queue's backlog may take any time, so the limit is on the time without progress.
	for reached, drained := int64(0), false; !drained; {
		progresses := s.insist(q.group+" finishes its records", func() error {
			for range 20 {
				q.foreground.step(d)
			}
			if q.ordered {
				s.resolveHolds(d, t)
			}

			starts, err := t.checkDrained(snapshot)
			if drained = err == nil; starts > reached && q.ordered {
				reached = starts
				return nil
			}
			return err
		})
		if !progresses {
			return false
		}
	}
	return true
}

// readDrained reads the finished records of a snapshot and their dead letters, for the checker.
func (s *drill) readDrained(t *drillTopic, snapshot []*op) {
	// Compaction and retention may have removed records of the snapshot before their delivery.
	var reads []*op
	for _, earlier := range snapshot {
		read := *s.onMember(t.subject(earlier.partition)+" is read", func(to nodeID) *op { return t.scan(to, earlier.partition, notFinal) })
		read.kind, read.highWatermark = shareDrained, earlier.highWatermark
		reads = append(reads, &read)
	}

	s.readDeadLetters(t, reads)
	s.record(func(h *history) { h.ops = append(h.ops, reads...) })
}

// checkDrained returns an error until the group's start offsets have reached the ends of a snapshot.
// It also returns their sum, or 0.
func (t *drillTopic) checkDrained(snapshot []*op) (starts int64, err error) {
	topic := kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: t.topic.name}
	for _, read := range snapshot {
		topic.Partitions = append(topic.Partitions, read.partition)
	}
	resp, _ := t.roundtrip(t.coordinatorOf(t.queue.group), &kmsg.DescribeShareGroupOffsetsRequest{
		Version: 1,
		Groups:  []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: t.queue.group, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{topic}}},
	})

	r, ok := resp.(*kmsg.DescribeShareGroupOffsetsResponse)
	switch {
	case !ok:
		return 0, errors.New("no response")
	case r.Groups[0].ErrorCode != 0:
		return 0, kerr.ErrorForCode(r.Groups[0].ErrorCode)
	}
	for _, p := range r.Groups[0].Topics[0].Partitions {
		starts += p.StartOffset
		if end := snapshot[p.Partition].highWatermark; p.ErrorCode != 0 || p.StartOffset < end {
			err = fmt.Errorf("%s has code %d, start offset %d and lag %d, and ends at %d", t.subject(p.Partition), p.ErrorCode, p.StartOffset, p.Lag, end)
		}
	}
	return starts, err
}

// readDeadLetters adds to the reads of a topic's partitions their dead letters.
func (s *drill) readDeadLetters(t *drillTopic, reads []*op) {
	var letters []*kgo.Record
	s.onMember("the dead letters are read", func(to nodeID) *op {
		letters = nil
		return s.deadLetters.scanRecords(to, 0, notFinal, func(_ *op, r *kgo.Record) { letters = append(letters, r) })
	})

	for _, r := range letters {
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Key] = string(h.Value)
		}
		if headers["__dlq.errors.group"] != t.queue.group {
			continue
		}

		letter := deadLetter{id: headers["idempotency-key"], offset: s.parse(headers["__dlq.errors.offset"])}
		letter.count = int(s.parse(headers["__dlq.errors.delivery.count"]))
		if headers["oncemq.omitted"] == "" {
			letter.value = s.valueOf(r)
		}
		read := reads[s.parse(headers["__dlq.errors.partition"])]
		read.letters = append(read.letters, letter)
	}
}
