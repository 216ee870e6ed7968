//go:build integration

package nodesim

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// writer is an idempotent producer for one partition. All its records are backdated by oldAge,
// and have the key of drillTopic.keyOf unless key is set.
type writer struct {
	*drillTopic
	partition int32
	key       string
	tombstone bool
	padding   int       // bytes after each value; 0: up to a few hundred
	via       transport // nil: connections that do not stall

	producer batch.ProducerID
	started  bool
	sequence batch.Sequence
	value    int64 // of the record that is not acknowledged yet; 0: none
}

// attempt sends the record that is not acknowledged yet, or else a new one.
func (w *writer) attempt() *op {
	via := w.via
	if via == nil {
		via = w.roundtrip
	}

	return w.toLeader(w.partition, func(to nodeID) *op {
		if !w.started {
			if w.producer, w.started = newProducerVia(via, to); !w.started {
				return &op{code: noResponse}
			}
		}
		if w.value == 0 {
			w.value = w.serial.Add(1)
		}
		r := record{
			producer: w.producer, sequence: w.sequence, value: w.value, timestamp: -oldAge,
			key: w.key, tombstone: w.tombstone, padding: cmp.Or(w.padding, usualPadding(w.value)),
		}
		if r.key == "" {
			r.key = w.keyOf(r.value)
		}
		o := w.produceVia(via, to, w.topic, w.partition, r)
		if o.ok() {
			w.sequence, w.value = w.sequence+1, 0
		}
		return o
	})
}

func usualPadding(value int64) int { return int(value % 7 * 100) }

// write has a record acknowledged: a new one if value is 0, or else an earlier one again.
func (w *writer) write(value int64) (ack *op) {
	w.value = value
	w.eventually(w.subject(w.partition)+" acknowledges a record", func() bool {
		ack = w.attempt()
		return ack.ok()
	})
	return ack
}

// newApplications returns an application for each partition of a topic.
func (s *drill) newApplications(t *drillTopic, role string) (all []*application) {
	for partition := range t.partitions() {
		name := fmt.Sprintf("%s-%s%d", t.topic.name, role, partition)
		all = append(all, &application{drillTopic: t, partition: partition, session: s.newSession(s.d.fork(), name, t.topic.name)})
	}
	return all
}

// launch starts a new process of an application.
func (a *application) launch() step {
	a.session.restart()
	return a.feature.workload(a)
}

// startClients starts the applications and workers of all topics, and a consumer group that commits
// offsets.
func (s *drill) startClients() {
	if s.clients != nil {
		return
	}
	s.clients = &probes{}

	for _, t := range s.topics {
		for _, a := range t.background {
			step := a.launch()
			s.clients.repeat(s.d, 500*time.Millisecond, func(d rng) bool {
				if step(d) && !t.isMirror() && d.chance(5) {
					t.scan(t.leader(a.partition), a.partition, notFinal)
				}
				return true
			})
		}
	}

	for _, w := range s.workers() {
		s.clients.repeat(s.d, 500*time.Millisecond, func(d rng) bool {
			w.step(d)
			return true
		})
	}

	for _, t := range filter(s.topics, func(t *drillTopic) bool { return t.queue != nil && t.queue.ordered }) {
		s.clients.repeat(s.d, 2*time.Second, func(d rng) bool {
			s.resolveHolds(d, t)
			return true
		})
	}

	to := s.members[0]
	s.committer.restart()
	s.clients.repeat(s.d, time.Second, func(d rng) bool {
		if !s.commitOffsetVia(s.committer.roundtrip, to, busyGroups[0], topicRef{name: stableTopic}).ok() {
			to = cmp.Or(s.findCoordinator(d.node(), busyGroups[0]), to.next())
		}
		return true
	})
}

// addClients gives a topic applications that run in the background.
func (s *drill) addClients(t *drillTopic) {
	s.stopClients()
	s.topics = append(s.topics, t)
	s.startClients()
}

// write runs a topic's workload until each application has had some writes acknowledged. It pauses
// for up to pauseMax between the rounds. A worker takes some of the records.
func (s *drill) write(t *drillTopic, rounds int, pauseMax time.Duration) {
	d := s.d.fork()
	var steps []step
	for _, a := range t.foreground {
		steps = append(steps, a.launch())
	}
	if t.queue != nil {
		defer t.queue.foreground.exit(d)
	}

	for range rounds {
		for _, step := range steps {
			if !s.eventually(t.topic.name+" acknowledges a write", func() bool { return step(d) }) {
				return
			}
		}
		if t.queue != nil {
			t.queue.foreground.step(d)
		}
		pause(d.between(0, pauseMax))
	}
}

// stopClients stops the clients, which give up their records in flight.
func (s *drill) stopClients() {
	if s.clients == nil {
		return
	}

	s.clients.stop()
	s.clients = nil
	for _, w := range s.workers() {
		w.exit(s.d)
	}
}

// notFinal is the round of a read that may be stale.
const notFinal = 0

// scan reads a whole partition as a read_committed consumer. A final read fails while a transaction
// is open. See op for round.
func (t *drillTopic) scan(to nodeID, partition int32, round int64) *op {
	return t.scanRecords(to, partition, round, func(read *op, r *kgo.Record) { read.values[r.Offset-read.offset] = t.valueOf(r) })
}

// scanRecords is scan, but leaves the records to see.
func (t *drillTopic) scanRecords(to nodeID, partition int32, round int64, see func(read *op, r *kgo.Record)) *op {
	topic := rawclient.Topic{Name: t.topic.name, ID: t.topic.id}
	o := &op{
		kind: fetch, node: to, topic: t.topic.name, id: t.topic.id, partition: partition,
		final: round != notFinal, round: round, start: t.now(), code: noResponse,
	}

	resp, _ := t.roundtrip(to, rawclient.ListOffsetsRequest(7, topic, partition, -2))
	earliest, ok := resp.(*kmsg.ListOffsetsResponse)
	if !ok || earliest.Topics[0].Partitions[0].ErrorCode != 0 {
		return o
	}
	o.offset = earliest.Topics[0].Partitions[0].Offset

	for next, more := o.offset, true; more; {
		req := rawclient.FetchRequest(13, topic, partition, batch.Offset(next), 0)
		req.IsolationLevel = readCommitted
		resp, _ := t.roundtrip(to, req)
		r, ok := resp.(*kmsg.FetchResponse)
		if !ok || len(r.Topics) == 0 || r.Topics[0].Partitions[0].ErrorCode != 0 {
			return o
		}
		p := &r.Topics[0].Partitions[0]
		o.logStart, o.highWatermark = p.LogStartOffset, p.HighWatermark

		from := next
		next = t.addRecords(o, from, p, see)
		more = next < p.LastStableOffset
		if stuck := more && next == from; stuck || o.final && p.LastStableOffset < p.HighWatermark {
			return o
		}
	}

	o.code, o.end = 0, t.now()
	t.record(func(h *history) { h.ops = append(h.ops, o) })
	return o
}

// addRecords extends a read by the records that franz-go takes from a fetch response. It returns the
// offset of the next fetch.
func (t *drillTopic) addRecords(read *op, from int64, p *kmsg.FetchResponseTopicPartition, see func(*op, *kgo.Record)) (next int64) {
	options := kgo.ProcessFetchPartitionOpts{Offset: from, IsolationLevel: kgo.ReadCommitted()}
	got, next := kgo.ProcessFetchPartition(options, p, kgo.DefaultDecompressor(), nil)
	if got.Err != nil {
		t.fail("fetch from %s at %d on %v: %v", t.subject(read.partition), from, read.node, got.Err)
	}

	for read.offset+int64(len(read.values)) < next {
		read.values = append(read.values, noRecord)
	}
	for _, r := range got.Records {
		see(read, r)
	}
	return next
}

// valueOf returns the value that a record was sent with.
func (c *cluster) valueOf(r *kgo.Record) int64 {
	number, _, _ := bytes.Cut(r.Value, []byte{0})
	if r.Value == nil {
		number = r.Headers[0].Value
	}
	return c.parse(string(number))
}

// takeSnapshot makes a final read of the first partitions, while no client writes to the topic.
func (t *drillTopic) takeSnapshot(partitions int32) (reads []*op) {
	round := t.serial.Add(1)
	for partition := range partitions {
		// A node that has just acknowledged a record has all earlier ones.
		w := &writer{drillTopic: t, partition: partition}
		t.eventually(t.subject(partition)+" is written and read", func() bool {
			ack := w.attempt()
			if !ack.ok() {
				return false
			}

			read := t.scan(ack.node, partition, round)
			if read.ok() {
				reads = append(reads, read)
			}
			return read.ok()
		})
	}
	return reads
}

// verify requires that the workload of each topic succeeds, and reads the topic for the checker. With
// idempotency keys it first sends the lost records again, which must then be stored.
func (s *drill) verify(topics ...*drillTopic) {
	for _, t := range topics {
		if t.mirror != nil {
			s.verifyMirror(t)
			continue
		}
		if t.original != nil {
			s.awaitCheckpoint(t)
			s.write(t, 1, 0)
			continue
		}

		for partition := range t.partitions() {
			// A second copy of a payment would hide that the standby has deleted the first.
			if t.spec.configs["dedup.by"] == "" || t.feature == payments {
				break
			}
			w := &writer{drillTopic: t, partition: partition}
			for _, value := range s.lostValues(t, partition) {
				s.counts["lost records sent again"]++
				w.write(value)
			}
		}

		s.write(t, 1, 0)
		if snapshot := t.takeSnapshot(t.partitions()); t.queue != nil && !s.hasFailed() {
			s.drain(t, snapshot)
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
			if o.isAck() && o.topic == t.topic.name && o.partition == partition && h.isLost(o, o.offset) {
				values = append(values, o.value)
			}
		}
	})
	if len(values) == 0 {
		return nil
	}
	read := s.onMember(t.subject(partition)+" is read", func(to nodeID) *op { return t.scan(to, partition, notFinal) })
	slices.Sort(values)
	return filter(slices.Compact(values), func(value int64) bool { return !slices.Contains(read.values, value) })
}

// alter sets one setting of a topic, or of allBrokers.
func (s *drill) alter(topic, key, value string) {
	resource, _, _ := configKeys(topic)
	s.alterResource(resource, topic, map[string]string{key: value})
}

func (s *drill) alterResource(kind kmsg.ConfigResourceType, name string, configs map[string]string) {
	what := fmt.Sprintf("%v is set on %q", configs, name)
	s.note("%s", what)

	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kind, ResourceName: name}
	for key, value := range configs {
		resource.Configs = append(resource.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: key, Value: &value})
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{resource}}
	s.eventually(what, func() bool {
		resp, _ := s.roundtrip(s.anyMember(), req)
		r, ok := resp.(*kmsg.IncrementalAlterConfigsResponse)
		return ok && r.Resources[0].ErrorCode == 0
	})
}

// readerGroup is a consumer group that commits real offsets. Its requests are not in the history,
// because the recovery commands change its offsets.
const readerGroup = "reader"

// commitPosition commits an offset of readerGroup.
func (s *drill) commitPosition(topic string, partition int32, offset int64) {
	s.onMember(readerGroup+" commits", func(to nodeID) *op { return s.commitReader(to, topic, partition, offset) })
}

func (c *cluster) commitReader(to nodeID, topic string, partition int32, offset int64) *op {
	resp, _ := c.roundtrip(to, &kmsg.OffsetCommitRequest{Version: 9, Group: readerGroup, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset, LeaderEpoch: -1}}},
	}})
	if r, ok := resp.(*kmsg.OffsetCommitResponse); ok {
		return &op{code: r.Topics[0].Partitions[0].ErrorCode}
	}
	return &op{code: noResponse}
}

// readerPosition returns the committed offset of readerGroup, or -1.
func (s *drill) readerPosition(topic string, partition int32) int64 {
	req := &kmsg.OffsetFetchRequest{Version: 7, Group: readerGroup, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{partition}}}}
	return s.onMember("the offset of "+readerGroup+" is read", func(to nodeID) *op {
		resp, _ := s.roundtrip(to, req)
		if r, ok := resp.(*kmsg.OffsetFetchResponse); ok && r.ErrorCode == 0 {
			return &op{code: r.Topics[0].Partitions[0].ErrorCode, offset: r.Topics[0].Partitions[0].Offset}
		}
		return &op{code: noResponse}
	}).offset
}

// checkPosition fails if readerGroup has committed an offset outside partition 0 of a topic, from
// where it would skip records.
func (s *drill) checkPosition(t *drillTopic) {
	if t.isMirror() {
		return // only the source's groups have offsets in it
	}
	position := s.readerPosition(t.topic.name, 0)
	read := s.onMember(t.subject(0)+" is read", func(to nodeID) *op { return t.scan(to, 0, notFinal) })
	if read.ok() && (position > read.highWatermark || position >= 0 && position < read.logStart) {
		s.violate(groupSkips, "it has committed %d, but %s has the offsets from %d to %d", position, t.subject(0), read.logStart, read.highWatermark)
	}
}
