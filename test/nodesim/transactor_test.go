//go:build integration

package nodesim

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// The key types of FindCoordinator.
const (
	groupCoordinator       int8 = 0
	transactionCoordinator int8 = 1
)

// transactor is the transactional producer of a drill. Each transaction writes to every partition of
// a topic, and may commit an offset. Its transactional ID and its consumer group have its name.
//
// An old client behaves like librdkafka. It keeps its epoch from one transaction to the next, adds
// each participant just before its first write, and may abort while such a request is in flight. It
// gives up a batch in flight only together with its epoch.
type transactor struct {
	*application
	name    string
	old     bool
	timeout time.Duration // of its transactions

	initialized  bool
	producer     batch.ProducerID
	epoch        batch.Epoch
	sequences    map[int32]batch.Sequence
	coordinators map[int8]nodeID // by key type

	// offsets are the values that the group's offset may have, or nil before the first commit: a
	// recovery command may have moved the offset while the application was down.
	offsets []int64
	// strayOffsets have a TxnOffsetCommit in flight to a former coordinator, which has not seen the
	// retry. If the group returns there, that request can join a later transaction of an old client.
	strayOffsets []int64
}

// transact is the workload of transactors. Every second one is an old client.
func transact(a *application) step { return newTransactor(a, a.partition%2 == 0).step }

func newTransactor(a *application, old bool) *transactor {
	return &transactor{application: a, name: a.session.name, old: old, timeout: transactionTimeout, coordinators: map[int8]nodeID{}}
}

// progress is how far the writes of a transaction got.
type progress int

const (
	written   progress = iota
	abortable          // no batch is in flight
	failed             // the producer needs a new epoch
)

// step runs one transaction. After a failure, the next step initializes the producer again.
func (p *transactor) step(d rng) (committed bool) {
	if !p.initialized && !p.initialize() {
		return false
	}
	p.initialized = false

	t := &transaction{producer: p.producer, began: p.now()}
	state := p.writeRecords(d, t)
	offset := int64(noOffset)
	if state == written && d.chance(30) {
		offset = p.serial.Add(1)
		state = p.writeOffset(d, offset)
	}
	if state == failed || d.chance(3) { // the application may also crash
		return false
	}

	pause(pick(d, 0, d.between(0, 200*time.Millisecond)))
	if state == abortable || d.chance(25) {
		p.initialized = p.end(false)
		return false
	}
	p.initialized = p.commit(t, offset)
	return p.initialized
}

func (p *transactor) initialize() bool {
	req := &kmsg.InitProducerIDRequest{
		Version: 4, TransactionalID: &p.name, TransactionTimeoutMillis: millis(p.timeout), ProducerID: -1, ProducerEpoch: -1,
	}
	return p.retry(func() *op {
		return callCoordinator(p, transactionCoordinator, req, func(r *kmsg.InitProducerIDResponse) int16 {
			if r.ErrorCode == 0 {
				p.beginEpoch(r.ProducerID, r.ProducerEpoch)
			}
			return r.ErrorCode
		})
	})
}

func (p *transactor) beginEpoch(producer int64, epoch int16) {
	p.producer = batch.ProducerID(producer)
	p.epoch = batch.Epoch(epoch)
	p.sequences = map[int32]batch.Sequence{}
}

// writeRecords writes one or two batches to each partition.
func (p *transactor) writeRecords(d rng, t *transaction) progress {
	for _, index := range d.Perm(int(p.partitions())) {
		partition := int32(index)
		add := &kmsg.AddPartitionsToTxnRequest{
			Version: 3, TransactionalID: p.name, ProducerID: int64(p.producer), ProducerEpoch: int16(p.epoch),
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: p.topic.name, Partitions: []int32{partition}}},
		}
		code := func(r *kmsg.AddPartitionsToTxnResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }
		if !addParticipant(p, d, add, code) {
			return abortable
		}

		for range pick(d, 1, 1, 2) {
			if !p.writeRecord(t, partition) {
				return failed
			}
		}
	}
	return written
}

func (p *transactor) writeRecord(t *transaction, partition int32) bool {
	value := p.serial.Add(1)
	r := record{
		producer: p.producer, epoch: p.epoch, sequence: p.sequences[partition],
		value: value, key: p.keyOf(value), timestamp: -oldAge,
		transactionalID: p.name, transaction: t, version: p.version(11, 12),
	}
	p.sequences[partition]++

	return p.retry(func() *op {
		return p.toLeader(partition, func(to nodeID) *op { return p.produceVia(p.session.roundtrip, to, p.topic, partition, r) })
	})
}

// writeOffset checks the group's offset, and then makes a new one pending.
func (p *transactor) writeOffset(d rng, offset int64) progress {
	p.checkOffset()

	add := &kmsg.AddOffsetsToTxnRequest{
		Version: 3, TransactionalID: p.name, ProducerID: int64(p.producer), ProducerEpoch: int16(p.epoch), Group: p.name,
	}
	if !addParticipant(p, d, add, func(r *kmsg.AddOffsetsToTxnResponse) int16 { return r.ErrorCode }) {
		return abortable
	}

	req := &kmsg.TxnOffsetCommitRequest{
		Version: p.version(3, 5), TransactionalID: p.name, Group: p.name,
		ProducerID: int64(p.producer), ProducerEpoch: int16(p.epoch), Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{
			{Topic: p.topic.name, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}},
		},
	}
	inFlight := map[nodeID]bool{}
	ok := p.retry(func() *op {
		o := callCoordinator(p, groupCoordinator, req, func(r *kmsg.TxnOffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		if o.code == noResponse && o.node != 0 {
			inFlight[o.node] = true
		} else if o.ok() {
			delete(inFlight, o.node)
		}
		return o
	})
	if !ok {
		return failed
	}

	if p.old && len(inFlight) > 0 {
		p.strayOffsets = append(p.strayOffsets, offset)
	}
	return written
}

// checkOffset requires that the group's offset is that of the last transaction that committed one.
func (p *transactor) checkOffset() {
	if p.offsets == nil {
		return
	}

	var offset int64
	req := &kmsg.OffsetFetchRequest{
		Version: 7, Group: p.name, RequireStable: true, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: p.topic.name, Partitions: []int32{0}}},
	}
	read := callCoordinator(p, groupCoordinator, req, func(r *kmsg.OffsetFetchResponse) int16 {
		if r.ErrorCode != 0 {
			return r.ErrorCode
		}
		offset = r.Topics[0].Partitions[0].Offset
		return r.Topics[0].Partitions[0].ErrorCode
	})

	if read.ok() && !slices.Contains(p.offsets, offset) && !slices.Contains(p.strayOffsets, offset) {
		p.violate(commitOutdated, "group %s has the stable offset %d, want one of %v", p.name, offset, p.offsets)
	}
}

// commit commits a transaction, whose offset may be noOffset, and records its outcome.
func (p *transactor) commit(t *transaction, offset int64) bool {
	p.record(func(*history) { t.outcome = undecided })
	if offset != noOffset && p.offsets != nil {
		p.offsets = append(p.offsets, offset)
	}

	if !p.end(true) {
		return false
	}

	p.record(func(*history) { t.outcome, t.committedAt = commitAcknowledged, p.now() })
	if offset != noOffset {
		p.offsets = []int64{offset}
	}
	return true
}

func (p *transactor) end(commit bool) bool {
	req := &kmsg.EndTxnRequest{
		Version: p.version(3, 5), TransactionalID: p.name, ProducerID: int64(p.producer), ProducerEpoch: int16(p.epoch), Commit: commit,
	}
	return p.retry(func() *op {
		return callCoordinator(p, transactionCoordinator, req, func(r *kmsg.EndTxnResponse) int16 {
			if r.ErrorCode == 0 && !p.old {
				p.beginEpoch(r.ProducerID, r.ProducerEpoch)
			}
			return r.ErrorCode
		})
	})
}

// version returns the version of a request that this kind of client sends.
func (p *transactor) version(ofOld, ofNew int16) int16 {
	if p.old {
		return ofOld
	}
	return ofNew
}

// retry repeats a request until it succeeds. It gives up after a fatal error or a while.
func (p *transactor) retry(request func() *op) bool {
	for deadline := p.now() + transactionTimeout/2; p.now() < deadline; {
		switch o := request(); {
		case o.ok():
			return true
		case o.code != noResponse && !kerr.IsRetriable(kerr.ErrorForCode(o.code)):
			return false
		}
		pause(50 * time.Millisecond)
	}
	return false
}

// addParticipant sends a request that only old clients need. After a failure, the application may
// abort instead of waiting for the retry.
func addParticipant[R kmsg.Response](p *transactor, d rng, req kmsg.Request, code func(R) int16) bool {
	add := func() *op { return callCoordinator(p, transactionCoordinator, req, code) }
	return !p.old || add().ok() || d.chance(30) && p.retry(add)
}

// callCoordinator makes one attempt at a request. code returns the error code of its response.
func callCoordinator[R kmsg.Response](p *transactor, keyType int8, req kmsg.Request, code func(R) int16) *op {
	if p.coordinators[keyType] == 0 {
		find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: keyType, CoordinatorKey: p.name}
		resp, _ := p.roundtrip(p.session.d.node(), find)
		found, ok := resp.(*kmsg.FindCoordinatorResponse)
		if !ok || found.ErrorCode != 0 {
			return &op{code: noResponse}
		}
		p.coordinators[keyType] = nodeID(found.NodeID)
	}

	detail := fmt.Sprintf("%s (producer %d, epoch %d) %s", p.name, p.producer, p.epoch, describeRequest(req))
	o := &op{kind: coordinate, node: p.coordinators[keyType], topic: p.topic.name, detail: detail}
	if sendVia(p.cluster, p.session.roundtrip, o, req, func(r R) { o.code = code(r) }); !o.ok() {
		delete(p.coordinators, keyType)
	}
	return o
}
