//go:build integration

package nodesim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// heartbeatEvery is a third of the session timeout in shareSettings.
const heartbeatEvery = 2 * time.Second

// expectedShareCodes are the errors of ShareFetch and ShareAcknowledge that Kafka's clients handle.
var expectedShareCodes = []int16{
	0, kerr.NotLeaderForPartition.Code, kerr.FencedLeaderEpoch.Code, kerr.UnknownTopicOrPartition.Code, kerr.UnknownTopicID.Code,
	kerr.KafkaStorageError.Code, kerr.CorruptMessage.Code, kerr.InvalidRecordState.Code,
	kerr.ShareSessionNotFound.Code, kerr.InvalidShareSessionEpoch.Code,
}

// worker is a member of a topic's share group. Its fetches and acknowledgments go over connections
// that stall, so they may arrive long after it has opened another share session.
type worker struct {
	*drillTopic
	session *session

	member      string
	memberEpoch int32 // 0 until it has joined
	heartbeatAt time.Duration
	sessions    map[nodeID]*shareSession
}

// shareSession is a worker's view of its share session on one node.
type shareSession struct {
	epoch int32
	// held has the session's partitions, each with the deliveries that are not acknowledged yet.
	held map[int32][]*op
}

// step fetches from the leader of a random partition, and acknowledges what it got there before.
func (w *worker) step(d rng) {
	if w.member == "" {
		w.member = fmt.Sprint("worker-", w.serial.Add(1))
		w.sessions = map[nodeID]*shareSession{}
	}
	if w.memberEpoch == 0 || w.now() >= w.heartbeatAt+heartbeatEvery {
		w.heartbeat(w.memberEpoch)
	}

	partition := d.Int32N(w.partitions())
	to := w.leader(partition)
	s := w.sessions[to]
	if s == nil {
		s = &shareSession{held: map[int32][]*op{}}
		w.sessions[to] = s
	}

	var ok bool
	if s.epoch > 0 && d.chance(25) {
		ok = w.acknowledge(d, to, s)
	} else {
		s.held[partition] = slices.Clip(s.held[partition]) // adds the partition
		ok = w.fetch(d, to, s)
	}
	if !ok {
		delete(w.sessions, to)
		w.refresh()
	}
}

func (w *worker) heartbeat(epoch int32) {
	req := &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: w.queue.group, MemberID: w.member, MemberEpoch: epoch, SubscribedTopicNames: []string{w.topic.name},
	}
	resp, _ := w.roundtrip(w.coordinatorOf(w.queue.group), req)

	w.heartbeatAt, w.memberEpoch = w.now(), 0
	if r, ok := resp.(*kmsg.ShareGroupHeartbeatResponse); ok && r.ErrorCode == 0 {
		w.memberEpoch = max(r.MemberEpoch, 0)
	}
}

// exit ends the worker's process, which keeps its records and may not leave the group.
func (w *worker) exit(d rng) {
	if w.memberEpoch > 0 && d.chance(70) {
		w.heartbeat(-1)
	}
	w.session.restart()
	w.member, w.memberEpoch = "", 0
}

// decide acknowledges a partition's deliveries. Some records are never accepted, and so need a dead
// letter whatever an operator has done.
func (w *worker) decide(d rng, to nodeID, s *shareSession, partition int32) (acks []*op) {
	deliveries := s.held[partition]
	s.held[partition] = nil
	slices.SortStableFunc(deliveries, func(a, b *op) int { return cmp.Compare(a.offset, b.offset) })

	for _, got := range deliveries {
		ack := &op{
			kind: shareAck, node: to, topic: w.topic.name, partition: partition, offset: got.offset, value: got.value,
			ack: share.Accept, start: w.now(), code: noResponse,
		}
		switch {
		case d.chance(3): // the lock expires
			continue
		case got.value%11 == 0, w.queue.rejectsAll:
			ack.ack = share.Reject
		case got.value%17 == 0, d.chance(10):
			ack.ack = share.Release
		}
		acks = append(acks, ack)
	}
	return acks
}

// fetch sends a ShareFetch, and reports whether the share session goes on.
func (w *worker) fetch(d rng, to nodeID, s *shareSession) bool {
	topic := kmsg.ShareFetchRequestTopic{TopicID: w.topic.id}
	acks := map[int32][]*op{}
	for _, partition := range slices.Sorted(maps.Keys(s.held)) {
		p := kmsg.ShareFetchRequestTopicPartition{Partition: partition}
		acks[partition] = w.decide(d, to, s, partition)
		for _, a := range acks[partition] {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: a.offset, LastOffset: a.offset, AcknowledgeTypes: []int8{int8(a.ack)},
			})
		}
		topic.Partitions = append(topic.Partitions, p)
	}
	defer w.recordAcks(acks)

	records, began := 1+d.Int32N(8), w.now()
	resp, _ := w.session.roundtrip(to, &kmsg.ShareFetchRequest{
		Version: 2, GroupID: &w.queue.group, MemberID: new(w.member), ShareSessionEpoch: s.epoch,
		MaxWaitMillis: 100, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: records, BatchSize: records, ShareAcquireMode: int8(d.IntN(2)),
		Topics: []kmsg.ShareFetchRequestTopic{topic},
	})
	r, ok := resp.(*kmsg.ShareFetchResponse)
	if !ok || !w.succeeded(r.ErrorCode) {
		return false
	}

	s.epoch++
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			ok = w.endAcks(acks[p.Partition], p.AcknowledgeErrorCode) && ok
			ok = w.succeeded(p.ErrorCode) && ok
			s.held[p.Partition] = append(s.held[p.Partition], w.receive(to, began, p)...)
		}
	}
	return ok
}

// acknowledge sends a ShareAcknowledge, and reports whether the share session goes on.
func (w *worker) acknowledge(d rng, to nodeID, s *shareSession) bool {
	topic := kmsg.ShareAcknowledgeRequestTopic{TopicID: w.topic.id}
	acks := map[int32][]*op{}
	for _, partition := range slices.Sorted(maps.Keys(s.held)) {
		p := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: partition}
		acks[partition] = w.decide(d, to, s, partition)
		for _, a := range acks[partition] {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: a.offset, LastOffset: a.offset, AcknowledgeTypes: []int8{int8(a.ack)},
			})
		}
		if len(acks[partition]) > 0 {
			topic.Partitions = append(topic.Partitions, p)
		}
	}
	if len(topic.Partitions) == 0 {
		return true
	}
	defer w.recordAcks(acks)

	resp, _ := w.session.roundtrip(to, &kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: &w.queue.group, MemberID: new(w.member), ShareSessionEpoch: s.epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{topic},
	})
	r, ok := resp.(*kmsg.ShareAcknowledgeResponse)
	if !ok || !w.succeeded(r.ErrorCode) {
		return false
	}

	s.epoch++
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			ok = w.endAcks(acks[p.Partition], p.ErrorCode) && ok
		}
	}
	return ok
}

// endAcks gives a partition's acknowledgments their code, and reports whether the session goes on.
func (w *worker) endAcks(acks []*op, code int16) bool {
	for _, a := range acks {
		a.code = code
	}
	return w.succeeded(code) || code == kerr.InvalidRecordState.Code
}

func (w *worker) recordAcks(acks map[int32][]*op) {
	all := slices.Concat(slices.Collect(maps.Values(acks))...)
	for _, a := range all {
		a.end = w.now()
	}
	w.record(func(h *history) { h.ops = append(h.ops, all...) })
}

func (w *worker) succeeded(code int16) bool {
	if !slices.Contains(expectedShareCodes, code) {
		w.violate(shareErrorUnexpected, "%s of %s gets %v", w.member, w.queue.group, kerr.ErrorForCode(code))
	}
	return code == 0
}

// receive records the deliveries of a response.
func (w *worker) receive(from nodeID, began time.Duration, p kmsg.ShareFetchResponseTopicPartition) (deliveries []*op) {
	got, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &kmsg.FetchResponseTopicPartition{RecordBatches: p.Records}, kgo.DefaultDecompressor(), nil)
	values := map[int64]int64{}
	for _, r := range got.Records {
		values[r.Offset] = w.valueOf(r)
	}

	for _, a := range p.AcquiredRecords {
		for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
			o := &op{
				kind: shareDelivery, node: from, topic: w.topic.name, partition: p.Partition, offset: offset, value: values[offset],
				count: int(a.DeliveryCount), start: began, end: w.now(),
			}
			if o.value == noRecord {
				w.fail("the response has no record for %v: %v", o, got.Err)
			}
			deliveries = append(deliveries, o)
		}
	}

	w.record(func(h *history) { h.ops = append(h.ops, deliveries...) })
	return deliveries
}
