package txncalls

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// docs/design/formats.md has the layout of the messages.

// kind is the first byte of a message.
type kind int8

const (
	kindReply kind = iota
	kindJoin
	kindMarker
	kindOutcomes
	kindPause
	kindResume
	kinds
)

const (
	// numbersMax is the most transactions of one outcome query.
	numbersMax = 8192
	// errorBytesMax limits the text of an error in a reply.
	errorBytesMax = 1024
)

var errMalformed = errors.New("malformed message about transactions")

// request is a call to the leader of a partition. Its kind says which other fields are set.
type request struct {
	kind    kind
	to      txn.Participant
	join    txn.Join
	marker  txn.Marker
	numbers []txn.Number
	token   txnrules.PauseToken
}

// reply is the result of a call. The fields that its kind does not use are zero.
type reply struct {
	err      error
	ref      txn.Ref
	outcomes []txn.Outcome
	token    txnrules.PauseToken
}

// errorCodes numbers the errors of a reply. The numbers never change.
var errorCodes = []error{
	0: nil,
	1: errors.New("retriable error"), // any other
	2: txn.ErrDisabled,
	3: txn.ErrFenced,
	4: txn.ErrProducerID,
	5: txn.ErrInvalidState,
	6: txn.ErrTooManyParticipants,
	7: txnrules.ErrPauseLapsed,
}

// remoteError is an error that another node has sent.
type remoteError struct {
	reason error
	text   string
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.reason }

func begin(k kind, id uint64) []byte {
	return kbin.AppendInt64(append(make([]byte, 0, 128), byte(k)), int64(id))
}

func appendPartition(b []byte, p txn.Participant) []byte {
	return kbin.AppendInt32(kbin.AppendUuid(b, p.Topic), p.Partition)
}

func (q request) encode(id uint64) []byte {
	b := appendPartition(begin(q.kind, id), q.to)
	switch j, m := q.join, q.marker; q.kind {
	case kindJoin:
		b = kbin.AppendInt16(kbin.AppendInt64(b, int64(j.ID)), int16(j.Epoch))
		b = kbin.AppendBool(appendPartition(b, j.Participant), j.Add)
		b = kbin.AppendBytes(b, []byte(j.TransactionalID))
	case kindMarker:
		b = kbin.AppendInt64(kbin.AppendInt64(b, int64(m.ProducerID)), int64(m.Number))
		b = kbin.AppendInt32(kbin.AppendBool(b, m.Commit), int32(m.CoordinatorEpoch))
	case kindOutcomes:
		b = kbin.AppendInt32(b, int32(len(q.numbers)))
		for _, n := range q.numbers {
			b = kbin.AppendInt64(b, int64(n))
		}
	case kindResume:
		b = kbin.AppendInt64(b, int64(q.token))
	}
	return b
}

func (r reply) encode(id uint64) []byte {
	b := begin(kindReply, id)
	if r.err != nil {
		code := max(slices.IndexFunc(errorCodes, func(known error) bool { return errors.Is(r.err, known) }), 1)
		return kbin.AppendBytes(append(b, byte(code)), []byte(loglimit.Shorten(r.err.Error(), errorBytesMax)))
	}
	b = kbin.AppendInt32(kbin.AppendInt64(append(b, 0), int64(r.ref.Number)), r.ref.Coordinator)
	b = kbin.AppendInt32(kbin.AppendInt64(b, int64(r.token)), int32(len(r.outcomes)))
	for _, o := range r.outcomes {
		b = append(b, byte(o))
	}
	return b
}

// decoder reads the fields of a message. Its results mean nothing unless complete returns true.
type decoder struct {
	kbin.Reader
	invalid bool
}

// complete reports whether the message was valid and has been read to its end.
func (d *decoder) complete() bool { return !d.invalid && d.Ok() && len(d.Src) == 0 }

// within returns n, or low if n makes the message invalid.
func (d *decoder) within(n, low, high int) int {
	if n < low || n > high {
		d.invalid = true
		return low
	}
	return n
}

func (d *decoder) flag() bool { return d.within(int(d.Int8()), 0, 1) == 1 }

// length reads the length of a list whose elements have at least one byte each.
func (d *decoder) length(limit int) int {
	n := int(d.Int32())
	return d.within(n, 0, min(limit, len(d.Src)))
}

func (d *decoder) partition() txn.Participant {
	p := txn.Participant{Topic: d.Uuid(), Partition: d.Int32()}
	d.invalid = d.invalid || p.Partition < 0
	return p
}

func (d *decoder) header() (k kind, id uint64) {
	return kind(d.within(int(d.Int8()), 0, int(kinds)-1)), uint64(d.Int64())
}

func (d *decoder) request(k kind) request {
	q := request{kind: k, to: d.partition()}
	switch j := &q.join; k {
	case kindJoin:
		j.ID, j.Epoch = batch.ProducerID(d.Int64()), batch.Epoch(d.Int16())
		j.Participant, j.Add = d.partition(), d.flag()
		j.TransactionalID = string(d.Span(d.length(len(d.Src))))
	case kindMarker:
		q.marker = txn.Marker{
			ProducerID: batch.ProducerID(d.Int64()), Number: txn.Number(d.Int64()),
			Commit: d.flag(), CoordinatorEpoch: batch.Term(d.Int32()),
		}
	case kindOutcomes:
		for range d.length(numbersMax) {
			q.numbers = append(q.numbers, txn.Number(d.Int64()))
		}
	case kindResume:
		q.token = txnrules.PauseToken(d.Int64())
	}
	return q
}

func (d *decoder) reply() (r reply) {
	if code := d.within(int(d.Int8()), 0, len(errorCodes)-1); code != 0 {
		return reply{err: &remoteError{errorCodes[code], string(d.Span(d.length(errorBytesMax)))}}
	}
	r.ref = txn.Ref{Number: txn.Number(d.Int64()), Coordinator: d.Int32()}
	r.token = txnrules.PauseToken(d.Int64())
	for range d.length(numbersMax) {
		r.outcomes = append(r.outcomes, txn.Outcome(d.within(int(d.Int8()), int(txn.Ongoing), int(txn.Unknown))))
	}
	return r
}

// answers reports whether a reply has the results that a request asks for.
func (r reply) answers(q request) bool {
	return r.err != nil || len(r.outcomes) == len(q.numbers) && (r.ref.Number != 0) == (q.kind == kindJoin) &&
		(r.token != 0) == (q.kind == kindPause)
}
