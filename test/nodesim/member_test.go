//go:build integration

package nodesim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// heartbeatEvery is a third of the session timeout in withShareSettings.
const heartbeatEvery = 2 * time.Second

// expectedShareCodes are the errors of ShareFetch and ShareAcknowledge that Kafka's clients handle.
var expectedShareCodes = []int16{
	0, kerr.NotLeaderForPartition.Code, kerr.FencedLeaderEpoch.Code, kerr.UnknownTopicOrPartition.Code, kerr.UnknownTopicID.Code,
	kerr.KafkaStorageError.Code, kerr.CorruptMessage.Code, kerr.InvalidRecordState.Code,
	kerr.ShareSessionNotFound.Code, kerr.InvalidShareSessionEpoch.Code,
}

// member is a member of a topic's share group. It makes the requests that all kinds of worker need,
// and records their results. One goroutine at a time may send its heartbeats.
type member struct {
	*drillTopic
	id          string
	memberEpoch int32 // 0 until it has joined
	heartbeatAt time.Duration
}

func (t *drillTopic) newMember() *member {
	return &member{drillTopic: t, id: fmt.Sprint("worker-", t.serial.Add(1))}
}

func (m *member) heartbeat(epoch int32) {
	req := &kmsg.ShareGroupHeartbeatRequest{
		Version: 1, GroupID: m.queue.group, MemberID: m.id, MemberEpoch: epoch, SubscribedTopicNames: []string{m.topic.name},
	}
	resp, _ := m.roundtrip(m.coordinatorOf(m.queue.group), req)

	m.heartbeatAt, m.memberEpoch = m.now(), 0
	if r, ok := resp.(*kmsg.ShareGroupHeartbeatResponse); ok && r.ErrorCode == 0 {
		m.memberEpoch = max(r.MemberEpoch, 0)
	}
}

// newAck returns an acknowledgment of a delivery, which has no response yet.
func (m *member) newAck(got *op, as share.AckType) *op {
	return &op{
		kind: shareAck, node: got.node, topic: got.topic, partition: got.partition, offset: got.offset, value: got.value,
		count: got.count, member: m.id, ack: as, start: m.now(), code: noResponse,
	}
}

// ackSet has the acknowledgments of one request by partition, in the order of their offsets.
type ackSet map[int32][]*op

// newFetch returns a ShareFetch for the partitions of acks, whose lists may be empty.
func (m *member) newFetch(epoch, records int32, wait time.Duration, acks ackSet) *kmsg.ShareFetchRequest {
	topic := kmsg.ShareFetchRequestTopic{TopicID: m.topic.id}
	for _, partition := range slices.Sorted(maps.Keys(acks)) {
		p := kmsg.ShareFetchRequestTopicPartition{Partition: partition}
		for _, a := range acks[partition] {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: a.offset, LastOffset: a.offset, AcknowledgeTypes: []int8{int8(a.ack)},
			})
		}
		topic.Partitions = append(topic.Partitions, p)
	}

	return &kmsg.ShareFetchRequest{
		Version: 2, GroupID: &m.queue.group, MemberID: &m.id, ShareSessionEpoch: epoch,
		MaxWaitMillis: millis(wait), MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: records, BatchSize: records,
		Topics: []kmsg.ShareFetchRequestTopic{topic},
	}
}

func (m *member) newAcknowledge(epoch int32, acks ackSet) *kmsg.ShareAcknowledgeRequest {
	req := &kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: &m.queue.group, MemberID: &m.id, ShareSessionEpoch: epoch}
	topic := kmsg.ShareAcknowledgeRequestTopic{TopicID: m.topic.id}
	for _, partition := range slices.Sorted(maps.Keys(acks)) {
		p := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: partition}
		for _, a := range acks[partition] {
			req.IsRenewAck = req.IsRenewAck || a.ack == share.Renew
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: a.offset, LastOffset: a.offset, AcknowledgeTypes: []int8{int8(a.ack)},
			})
		}
		topic.Partitions = append(topic.Partitions, p)
	}

	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{topic}
	return req
}

// shareResult is what a ShareFetch or a ShareAcknowledge has achieved.
type shareResult struct {
	// executed means that the share session goes on, and misrouted that a partition had an error.
	executed, misrouted bool
	deliveries          []*op
	throttle            time.Duration
}

// send makes a request of newFetch or newAcknowledge, and records its acknowledgments and deliveries.
func (m *member) send(via transport, to nodeID, req kmsg.Request, acks ackSet) (result shareResult) {
	began := m.now()
	resp, _ := via(to, req)

	endAcks := func(partition int32, code int16) {
		for _, a := range acks[partition] {
			a.code = code
		}
		result.misrouted = !m.succeeded(code) && code != kerr.InvalidRecordState.Code || result.misrouted
	}

	switch r := resp.(type) {
	case *kmsg.ShareFetchResponse:
		result.executed = m.succeeded(r.ErrorCode)
		result.throttle = time.Duration(r.ThrottleMillis) * time.Millisecond
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				endAcks(p.Partition, p.AcknowledgeErrorCode)
				result.misrouted = !m.succeeded(p.ErrorCode) || result.misrouted
				result.deliveries = append(result.deliveries, m.receive(to, began, p)...)
			}
		}
	case *kmsg.ShareAcknowledgeResponse:
		result.executed = m.succeeded(r.ErrorCode)
		result.throttle = time.Duration(r.ThrottleMillis) * time.Millisecond
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				endAcks(p.Partition, p.ErrorCode)
			}
		}
	}

	m.recordAcks(slices.Concat(slices.Collect(maps.Values(acks))...)...)
	m.record(func(h *history) { h.ops = append(h.ops, result.deliveries...) })
	return result
}

func (m *member) recordAcks(acks ...*op) {
	for _, a := range acks {
		a.end = m.now()
	}
	m.record(func(h *history) { h.ops = append(h.ops, acks...) })
}

func (m *member) succeeded(code int16) bool {
	if !slices.Contains(expectedShareCodes, code) {
		m.violate(shareErrorUnexpected, "%s of %s gets %v", m.id, m.queue.group, kerr.ErrorForCode(code))
	}
	return code == 0
}

// receive returns the deliveries of one partition in a response.
func (m *member) receive(from nodeID, began time.Duration, p kmsg.ShareFetchResponseTopicPartition) (deliveries []*op) {
	got, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{}, &kmsg.FetchResponseTopicPartition{RecordBatches: p.Records}, kgo.DefaultDecompressor(), nil)
	values := map[int64]int64{}
	for _, r := range got.Records {
		values[r.Offset] = m.valueOf(r)
	}

	for _, a := range p.AcquiredRecords {
		for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
			o := &op{
				kind: shareDelivery, node: from, topic: m.topic.name, partition: p.Partition, offset: offset, value: values[offset],
				count: int(a.DeliveryCount), member: m.id, start: began, end: m.now(),
			}
			if o.value == noRecord {
				m.fail("the response has no record for %v: %v", o, got.Err)
			}
			deliveries = append(deliveries, o)
		}
	}
	return deliveries
}
