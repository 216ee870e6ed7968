package nodesim

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// writer is an idempotent producer for one partition. All its records are older than the default
// retention, and have their own key unless key is set.
type writer struct {
	*drillTopic
	partition int32
	key       string

	producer batch.ProducerID
	started  bool
	sequence batch.Sequence
	value    int64 // of the record that is not acknowledged yet; 0: none
}

// attempt sends the record that is not acknowledged yet, or else a new one.
func (w *writer) attempt() *op {
	return w.toLeader(w.partition, func(to nodeID) *op {
		if !w.started {
			if w.producer, w.started = w.newProducer(to); !w.started {
				return &op{code: noResponse}
			}
		}
		if w.value == 0 {
			w.value = w.serial.Add(1)
		}
		r := record{producer: w.producer, sequence: w.sequence, value: w.value, timestamp: -oldAge, key: w.key, padding: int(w.value % 7 * 100)}
		if r.key == "" {
			r.key = fmt.Sprint(r.value)
		}
		o := w.produce(to, w.topic, w.partition, r)
		if o.ok() {
			w.sequence, w.value = w.sequence+1, 0
		}
		return o
	})
}

// write has a record acknowledged: a new one if value is 0, or else an earlier one again.
func (w *writer) write(value int64) (ack *op) {
	w.value = value
	w.eventually(w.subject(w.partition)+" acknowledges a record", func() bool {
		ack = w.attempt()
		return ack.ok()
	})
	return ack
}

// startClients starts a producer for each partition, and a consumer group that commits offsets.
func (s *drill) startClients() {
	if s.clients != nil {
		return
	}
	s.clients = &probes{}
	for _, t := range s.topics {
		for partition := range int32(len(t.spec.replicas)) {
			w := &writer{drillTopic: t, partition: partition}
			s.clients.repeat(s.d, 400*time.Millisecond, func(d rng) bool {
				if ack := w.attempt(); ack.ok() && d.chance(5) {
					t.scan(ack.node, partition, false)
				}
				return true
			})
		}
	}
	to := s.members[0]
	s.clients.repeat(s.d, time.Second, func(rng) bool {
		if !s.commitOffset(to, busyGroups[0], topicRef{name: stableTopic}).ok() {
			to = to.next()
		}
		return true
	})
}

// stopClients stops the clients, which give up their records in flight.
func (s *drill) stopClients() {
	if s.clients != nil {
		s.clients.stop()
		s.clients = nil
	}
}

// scan reads a whole partition, which may have gaps. See op for final.
func (t *drillTopic) scan(to nodeID, partition int32, final bool) *op {
	topic := rawclient.Topic{Name: t.topic.name, ID: t.topic.id}
	o := &op{kind: fetch, node: to, topic: t.topic.name, id: t.topic.id, partition: partition, final: final, start: t.now(), code: noResponse}
	resp, _ := t.roundtrip(to, rawclient.ListOffsetsRequest(7, topic, partition, -2))
	earliest, ok := resp.(*kmsg.ListOffsetsResponse)
	if !ok || earliest.Topics[0].Partitions[0].ErrorCode != 0 {
		return o
	}
	o.offset = earliest.Topics[0].Partitions[0].Offset
	for next := o.offset; next == o.offset || next < o.highWatermark; {
		resp, _ := t.roundtrip(to, rawclient.FetchRequest(13, topic, partition, batch.Offset(next), 0))
		r, ok := resp.(*kmsg.FetchResponse)
		if !ok || len(r.Topics) == 0 || r.Topics[0].Partitions[0].ErrorCode != 0 {
			return o
		}
		p := r.Topics[0].Partitions[0]
		o.logStart, o.highWatermark = p.LogStartOffset, p.HighWatermark
		if err := t.addValues(o, p.RecordBatches); err != nil {
			t.fail("fetch from %s at %d on %v: %v", t.subject(partition), next, to, err)
			return o
		}
		if next == o.offset+int64(len(o.values)) {
			if next < o.highWatermark {
				return o // a consumer would be stuck here
			}
			break
		}
		next = o.offset + int64(len(o.values))
	}
	o.code, o.end = 0, t.now()
	t.record(func(h *history) { h.ops = append(h.ops, o) })
	return o
}

// addValues extends a read by the batches of a fetch response.
func (t *drillTopic) addValues(read *op, records []byte) error {
	batches, err := rawclient.ReadSparseBatches(records)
	for _, b := range batches {
		for read.offset+int64(len(read.values)) < int64(b.NextOffset()) {
			read.values = append(read.values, noRecord)
		}
		for i, value := range b.Records {
			if at := int64(b.Offset(i)) - read.offset; at >= 0 {
				number, _, _ := bytes.Cut(value, []byte{0})
				read.values[at] = t.parse(string(number))
			}
		}
	}
	return err
}

// verify writes to each partition of the topics and reads all of it, for the checker. With
// idempotency keys it first sends the lost records again, which must then be stored.
func (s *drill) verify(topics ...*drillTopic) {
	for _, t := range topics {
		for partition := range int32(len(t.spec.replicas)) {
			w := &writer{drillTopic: t, partition: partition}
			if t.spec.configs["dedup.by"] != "" {
				for _, value := range s.lostValues(t, partition) {
					s.counts["lost records sent again"]++
					w.write(value)
				}
			}
			// A node that has just acknowledged a record has all earlier ones.
			s.eventually(t.subject(partition)+" is written and read", func() bool {
				ack := w.attempt()
				return ack.ok() && t.scan(ack.node, partition, true).ok()
			})
		}
	}
}

// verifyCommit reads the clients' committed offset, for the checker.
func (s *drill) verifyCommit() {
	if s.commitsInDoubt {
		s.onMember("an offset is committed", func(to nodeID) *op { return s.commitOffset(to, busyGroups[0], topicRef{name: stableTopic}) })
		s.commitsInDoubt = false
	}
	s.onMember("the committed offset is read", func(to nodeID) *op { return s.fetchOffset(to, busyGroups[0], stableTopic) })
}

// lostValues returns the acknowledged records of a partition that a command has named as lost, and
// that the log no longer has.
func (s *drill) lostValues(t *drillTopic, partition int32) (values []int64) {
	s.record(func(h *history) {
		for _, o := range h.ops {
			if o.kind == produce && o.ok() && o.topic == t.topic.name && o.partition == partition && h.isLost(o, o.offset) {
				values = append(values, o.value)
			}
		}
	})
	if len(values) == 0 {
		return nil
	}
	read := s.onMember(t.subject(partition)+" is read", func(to nodeID) *op { return t.scan(to, partition, false) })
	slices.Sort(values)
	return filter(slices.Compact(values), func(value int64) bool { return !slices.Contains(read.values, value) })
}

// alter sets one setting of a topic, or of allBrokers.
func (s *drill) alter(topic, key, value string) {
	s.note("%s=%s is set on %q", key, value, topic)
	resource, _, _ := configKeys(topic)
	req := &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: resource, ResourceName: topic, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: key, Value: &value}},
	}}}
	s.eventually(key+" is set", func() bool {
		resp, _ := s.roundtrip(pick(s.d, s.members...), req)
		r, ok := resp.(*kmsg.IncrementalAlterConfigsResponse)
		return ok && r.Resources[0].ErrorCode == 0
	})
}

// readerGroup is a consumer group that commits real offsets. Its requests are not in the history,
// because the recovery commands change its offsets.
const readerGroup = "reader"

// commitPosition commits an offset of readerGroup.
func (s *drill) commitPosition(topic string, partition int32, offset int64) {
	req := &kmsg.OffsetCommitRequest{Version: 9, Group: readerGroup, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset, LeaderEpoch: -1}}},
	}}
	s.onMember(readerGroup+" commits", func(to nodeID) *op {
		resp, _ := s.roundtrip(to, req)
		if r, ok := resp.(*kmsg.OffsetCommitResponse); ok {
			return &op{code: r.Topics[0].Partitions[0].ErrorCode}
		}
		return &op{code: noResponse}
	})
}

// checkPosition fails if readerGroup has committed an offset outside partition 0 of a topic, from
// where it would skip records.
func (s *drill) checkPosition(t *drillTopic) {
	req := &kmsg.OffsetFetchRequest{Version: 7, Group: readerGroup, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: t.topic.name, Partitions: []int32{0}}}}
	position := s.onMember("the offset of "+readerGroup+" is read", func(to nodeID) *op {
		resp, _ := s.roundtrip(to, req)
		if r, ok := resp.(*kmsg.OffsetFetchResponse); ok && r.ErrorCode == 0 {
			return &op{code: r.Topics[0].Partitions[0].ErrorCode, offset: r.Topics[0].Partitions[0].Offset}
		}
		return &op{code: noResponse}
	})
	read := s.onMember(t.subject(0)+" is read", func(to nodeID) *op { return t.scan(to, 0, false) })
	if read.ok() && (position.offset > read.highWatermark || position.offset >= 0 && position.offset < read.logStart) {
		s.violate(groupSkips, "it has committed %d, but %s has the offsets from %d to %d", position.offset, t.subject(0), read.logStart, read.highWatermark)
	}
}
