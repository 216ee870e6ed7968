//go:build integration

package nodesim

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// This file reads mirrors and their offsets, and applies the rules to what it gets.

// mirrorState is what the drill knows about a mirror.
type mirrorState struct {
	source   *source
	original *sourceTopic
	seen     map[int64]seenRecord // by value; guarded by the source's lock
}

// seenRecord is a record that a mirror has had, and so must know the key of.
type seenRecord struct {
	content
	partition int32
	at        time.Duration
}

// standbyOffsets are the committed offsets on the standby.
type standbyOffsets map[groupPartition]kmsg.OffsetFetchResponseTopicPartition

// audited is the result of an audit.
type audited struct {
	mirrorLog
	checkpoint time.Duration // 0: none, or unknown
	offsets    standbyOffsets
	complete   bool // no group's offsets are missing
}

// audit checks a partition of a mirror, as far as it can be read. It reads the offsets first, because
// they must not be ahead of a later read.
func (t *drillTopic) audit(partition int32) (a audited, ok bool) {
	a.offsets, a.complete = t.fetchOffsets(adminapi.CheckpointGroup, sourceGroups[0], sourceGroups[1])
	var checkpoint struct{ Time int64 }
	if o := a.offsets[groupPartition{adminapi.CheckpointGroup, t.topic.name, partition}]; o.Metadata != nil {
		if err := json.Unmarshal([]byte(*o.Metadata), &checkpoint); err != nil {
			t.fail("the checkpoint of %s: %v", t.subject(partition), err)
		}
	}
	a.checkpoint = max(time.UnixMilli(checkpoint.Time).Sub(t.began), 0)

	if a.mirrorLog, ok = t.readMirror(partition); !ok {
		return a, false
	}
	t.checkMirror(partition, a.mirrorLog, func(c mirrorCheck) finding {
		var offsets []copiedOffset
		for at, o := range a.offsets {
			if at.group != adminapi.CheckpointGroup {
				own := at.topic == t.topic.name && at.partition == partition
				offsets = append(offsets, copiedOffset{offset: o.Offset, own: own, original: t.mirror.source.commits[*o.Metadata]})
			}
		}
		return cmp.Or(c.records(), c.checkpoint(a.checkpoint, offsets))
	})
	return a, true
}

// checkMirror applies rules to a read of a partition.
func (t *drillTopic) checkMirror(partition int32, read mirrorLog, rules func(mirrorCheck) finding) {
	c := mirrorCheck{source: t.mirror.original.logs[partition], mirror: read, listed: t.listedLosses(partition)}

	var f finding
	t.mirror.source.view(func() {
		if f = rules(c); f.rule != "" {
			f.detail += c.describe()
		}
		for _, got := range read.copied {
			t.mirror.seen[got.value] = seenRecord{got, partition, t.now()}
		}
	})
	if f.rule != "" {
		t.violate(f.rule, "%s from %d to %d: %s", t.subject(partition), read.start, read.end, f.detail)
	}
}

func (t *drillTopic) listedLosses(partition int32) (listed losses) {
	t.record(func(h *history) {
		listed = filter(h.losses, func(l loss) bool { return l.topic == t.topic.name && l.partition == partition })
	})
	return listed
}

// fetchOffsets returns the offsets of those groups whose coordinator responds, in the given order.
func (t *drillTopic) fetchOffsets(groups ...string) (offsets standbyOffsets, complete bool) {
	offsets, complete = standbyOffsets{}, true
	for _, group := range groups {
		resp, _ := t.roundtrip(t.coordinatorOf(group), &kmsg.OffsetFetchRequest{Version: 7, Group: group})
		r, ok := resp.(*kmsg.OffsetFetchResponse)
		if !ok || r.ErrorCode != 0 {
			complete = false
			continue
		}

		for _, topic := range r.Topics {
			for _, p := range topic.Partitions {
				offsets[groupPartition{group, topic.Topic, p.Partition}] = p
			}
		}
	}
	return offsets, complete
}

// coordinatorOf returns a group's coordinator according to the first founder that names one, or 0.
func (t *drillTopic) coordinatorOf(group string) nodeID {
	first := nodes[int(t.now()/time.Second)%len(nodes)]
	for _, to := range append([]nodeID{first}, first.others()...) {
		if coordinator := t.findCoordinator(to, group); coordinator != 0 {
			return coordinator
		}
	}
	return 0
}

// readMirror reads a whole partition from its leader, including what is not committed.
func (t *drillTopic) readMirror(partition int32) (read mirrorLog, ok bool) {
	topic := rawclient.Topic{Name: t.topic.name, ID: t.topic.id}
	result := t.toLeader(partition, func(to nodeID) *op {
		resp, _ := t.roundtrip(to, rawclient.ListOffsetsRequest(7, topic, partition, -2))
		earliest, ok := resp.(*kmsg.ListOffsetsResponse)
		if !ok || earliest.Topics[0].Partitions[0].ErrorCode != 0 {
			return &op{code: noResponse}
		}
		start := earliest.Topics[0].Partitions[0].Offset
		read = mirrorLog{start: start, end: start}

		for {
			resp, _ := t.roundtrip(to, rawclient.FetchRequest(13, topic, partition, batch.Offset(read.end), 0))
			r, ok := resp.(*kmsg.FetchResponse)
			if !ok || len(r.Topics) == 0 || r.Topics[0].Partitions[0].ErrorCode != 0 {
				return &op{code: noResponse}
			}

			p := r.Topics[0].Partitions[0]
			switch advanced := t.addBatches(&read, p.RecordBatches); {
			case read.end >= p.HighWatermark:
				return &op{}
			case !advanced:
				return &op{code: noResponse}
			}
		}
	})
	return read, result.ok()
}

// addBatches extends a read by the records that franz-go takes from some batches.
func (t *drillTopic) addBatches(read *mirrorLog, batches []byte) (advanced bool) {
	options := kgo.ProcessFetchPartitionOpts{Offset: read.end}
	got, next := kgo.ProcessFetchPartition(options, &kmsg.FetchResponseTopicPartition{RecordBatches: batches}, kgo.DefaultDecompressor(), nil)
	if got.Err != nil {
		t.fail("read %s at %d: %v", t.topic.name, read.end, got.Err)
	}

	for _, r := range got.Records {
		c := content{
			offset: r.Offset, value: t.parse(string(r.Headers[0].Value)), key: string(r.Key),
			tombstone: r.Value == nil, timestamp: r.Timestamp.UnixMilli(),
		}
		if !bytes.Equal(r.Value, c.encode(0, 0).Value) || r.Attrs.IsTransactional() {
			t.violate(copyWrong, "%s has %+v with other bytes, or in a transaction", t.topic.name, c)
		}

		if r.ProducerID < 0 {
			read.copied = append(read.copied, c)
		} else {
			read.produced = append(read.produced, c)
		}
	}

	advanced, read.end = next > read.end, next
	return advanced
}

// verifyMirror requires a new checkpoint that equals the idle source. That comes before the writes,
// because they would make a copier notice a lost end.
func (s *drill) verifyMirror(t *drillTopic) {
	s.awaitEqual(t)
	s.write(t, 1, 0)
	s.checkReplicas(t)
}

// awaitEqual waits for a new checkpoint, and until the mirror's bounds and offsets are the source's.
func (s *drill) awaitEqual(t *drillTopic) {
	since := s.now()
	for partition := range t.partitions() {
		s.insist(t.subject(partition)+" catches up", func() error {
			a, ok := t.audit(partition)
			if !ok || !a.complete || a.checkpoint <= since {
				return fmt.Errorf("read: %v, checkpoint at %s, offsets: %s", ok, seconds(a.checkpoint), a.offsets)
			}
			return t.differs(partition, a.mirrorLog, a.offsets, sourceGroups)
		})
	}
}

// differs returns how a partition's bounds and the offsets of some groups differ from the source's.
func (t *drillTopic) differs(partition int32, read mirrorLog, offsets standbyOffsets, groups []string) (err error) {
	t.mirror.source.view(func() {
		l := t.mirror.original.logs[partition]
		if read.start < l.start || read.end != l.end {
			err = fmt.Errorf("it has the offsets from %d to %d, want from %d to %d", read.start, read.end, l.start, l.end)
		}
		err = cmp.Or(err, t.offsetsDiffer(partition, l.end, offsets, groups))
	})
	return err
}

// offsetsDiffer needs the source's lock.
func (t *drillTopic) offsetsDiffer(partition int32, end int64, offsets standbyOffsets, groups []string) error {
	for _, group := range groups {
		at := groupPartition{group, t.topic.name, partition}
		want, exists := t.mirror.source.offsets[at]
		got, copied := offsets[at]
		if copied != exists || copied && (got.Offset != min(want.offset, end) || *got.Metadata != want.metadata || got.LeaderEpoch != -1) {
			return fmt.Errorf("the standby has %s, but group %s has %+v on the source", offsets, group, want)
		}
	}
	return nil
}

func (offsets standbyOffsets) String() string {
	var lines []string
	for at := range maps.Keys(offsets) {
		lines = append(lines, fmt.Sprintf("%v=%d %s", at, offsets[at].Offset, *offsets[at].Metadata))
	}
	slices.Sort(lines)
	return fmt.Sprint(lines)
}

// checkReplicas checks each running replica of a mirror, once it has all that its leader has.
func (s *drill) checkReplicas(t *drillTopic) {
	for partition := range t.partitions() {
		var leader audited
		s.eventually(t.subject(partition)+" is read", func() (ok bool) {
			leader, ok = t.audit(partition)
			return ok
		})

		for _, id := range s.members {
			s.eventually(fmt.Sprintf("%s is read on %v", t.subject(partition), id), func() bool {
				read, exists := s.readReplica(t, partition, id)
				if exists && read.end >= leader.end {
					t.checkMirror(partition, read, mirrorCheck.records)
					s.counts["mirror: records verified on replicas"] += len(read.copied)
				}
				return !exists || read.end >= leader.end
			})
		}
	}
}

// readReplica returns as much of a partition as a node can read.
func (s *drill) readReplica(t *drillTopic, partition int32, id nodeID) (read mirrorLog, exists bool) {
	p := s.machines[id].process.Load()
	if p == nil || p.broker.Load() == nil {
		return read, false
	}
	replica, ok := p.broker.Load().Node.Partition(t.topic.id, partition)
	if !ok {
		return read, false
	}

	start := int64(replica.Status().LogStart)
	read = mirrorLog{start: start, end: start}
	for more := true; more; {
		batches, _ := replica.Read(nil, batch.Offset(read.end), 1<<20, true) // after an error the read is incomplete
		more = t.addBatches(&read, batches)
	}
	return read, true
}
