package txncalls

import (
	"errors"
	"math"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// Each operation has its own limits, so joins that wait for markers cannot keep those out.
const (
	opJoin leadercall.Op = iota + 1
	opMarker
	opOutcomes
	opPause
	opResume
)

// numbersMax is the most transactions of one outcome query.
const numbersMax = 8192

// protocol describes the calls. docs/design/formats.md has the layout of their messages.
var protocol = &leadercall.Protocol[request, reply]{
	Kind:   leadercall.Transactions,
	LastOp: opResume,

	TargetOf:      request.target,
	AppendRequest: request.appendTo,
	DecodeRequest: decodeRequest,
	AppendReply:   reply.appendTo,
	DecodeReply:   decodeReply,
	Answers:       reply.answers,

	Errors: []error{
		2: txn.ErrDisabled,
		3: txn.ErrFenced,
		4: txn.ErrProducerID,
		5: txn.ErrInvalidState,
		6: txn.ErrTooManyParticipants,
		7: txnrules.ErrPauseLapsed,
	},
	ErrBusy:      errors.New("too many transaction calls are in flight"),
	ErrMalformed: errors.New("malformed message about transactions"),
}

// request is a call to the leader of a partition. Its operation says which other fields are set.
type request struct {
	op      leadercall.Op
	to      txn.Participant
	join    txn.Join
	marker  txn.Marker
	numbers []txn.Number
	token   txnrules.PauseToken
}

// reply is the result of a call. The fields that its operation does not use are zero.
type reply struct {
	ref      txn.Ref
	outcomes []txn.Outcome
	token    txnrules.PauseToken
}

func partitionID(p txn.Participant) metadata.PartitionID {
	return metadata.PartitionID{Topic: p.Topic, Partition: p.Partition}
}

func participant(p metadata.PartitionID) txn.Participant {
	return txn.Participant{Topic: p.Topic, Partition: p.Partition}
}

func (q request) target() leadercall.Target {
	return leadercall.Target{Op: q.op, Partition: partitionID(q.to)}
}

func (q request) appendTo(b []byte) []byte {
	switch q.op {
	case opJoin:
		b = kbin.AppendInt64(b, int64(q.join.ID))
		b = kbin.AppendInt16(b, int16(q.join.Epoch))
		b = leadercall.AppendPartition(b, partitionID(q.join.Participant))
		b = kbin.AppendBool(b, q.join.Add)
		b = kbin.AppendBytes(b, []byte(q.join.TransactionalID))

	case opMarker:
		b = kbin.AppendInt64(b, int64(q.marker.ProducerID))
		b = kbin.AppendInt64(b, int64(q.marker.Number))
		b = kbin.AppendBool(b, q.marker.Commit)
		b = kbin.AppendInt32(b, int32(q.marker.CoordinatorEpoch))

	case opOutcomes:
		b = kbin.AppendInt32(b, int32(len(q.numbers)))
		for _, n := range q.numbers {
			b = kbin.AppendInt64(b, int64(n))
		}

	case opResume:
		b = kbin.AppendInt64(b, int64(q.token))
	}
	return b
}

func decodeRequest(d *fields.Reader, t leadercall.Target) request {
	q := request{op: t.Op, to: participant(t.Partition)}

	switch q.op {
	case opJoin:
		q.join.ID = batch.ProducerID(d.Int64())
		q.join.Epoch = batch.Epoch(d.Int16())
		q.join.Participant = participant(leadercall.ReadPartition(d))
		q.join.Add = d.Flag()
		q.join.TransactionalID = d.Text(math.MaxInt32)

	case opMarker:
		q.marker.ProducerID = batch.ProducerID(d.Int64())
		q.marker.Number = txn.Number(d.Int64())
		q.marker.Commit = d.Flag()
		q.marker.CoordinatorEpoch = batch.Term(d.Int32())

	case opOutcomes:
		for range d.Length(numbersMax) {
			q.numbers = append(q.numbers, txn.Number(d.Int64()))
		}

	case opResume:
		q.token = txnrules.PauseToken(d.Int64())
	}
	return q
}

func (r reply) appendTo(b []byte) []byte {
	b = kbin.AppendInt64(b, int64(r.ref.Number))
	b = kbin.AppendInt32(b, r.ref.Coordinator)
	b = kbin.AppendInt64(b, int64(r.token))

	b = kbin.AppendInt32(b, int32(len(r.outcomes)))
	for _, o := range r.outcomes {
		b = append(b, byte(o))
	}
	return b
}

func decodeReply(d *fields.Reader) (r reply) {
	r.ref.Number = txn.Number(d.Int64())
	r.ref.Coordinator = d.Int32()
	r.token = txnrules.PauseToken(d.Int64())

	for range d.Length(numbersMax) {
		r.outcomes = append(r.outcomes, txn.Outcome(d.Enum(int(txn.Ongoing), int(txn.Unknown))))
	}
	return r
}

// answers reports whether a reply has the results that a request asks for, and no others.
func (r reply) answers(q request) bool {
	return len(r.outcomes) == len(q.numbers) &&
		(r.ref.Number != 0) == (q.op == opJoin) &&
		(r.token != 0) == (q.op == opPause)
}
