package letterindex

import (
	"errors"
	"math"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/letterlog"
)

const (
	opScan leadercall.Op = iota + 1
	opLookUp
)

// protocol describes the calls, which need cluster version 6. docs/design/formats.md has the layout of
// their messages. Both operations share it, and leave the other's fields empty.
var protocol = &leadercall.Protocol[request, reply]{
	Kind:   leadercall.Letters,
	LastOp: opLookUp,

	TargetOf:      func(q request) leadercall.Target { return leadercall.Target{Op: q.op, Partition: q.to} },
	AppendRequest: request.appendTo,
	DecodeRequest: decodeRequest,
	AppendReply:   reply.appendTo,
	DecodeReply:   decodeReply,
	Answers:       reply.answers,

	ErrBusy:      errors.New("too many calls about dead letters are in flight"),
	ErrMalformed: errors.New("malformed message about dead letters"),
}

// request is a call to the leader of a partition.
type request struct {
	op    leadercall.Op
	to    metadata.PartitionID
	group string

	// For opScan. With confirm, a majority must first confirm the leader.
	log     letterlog.Log
	from    batch.Offset
	confirm bool

	// For opLookUp.
	letters, holds []letterlog.ID
}

// reply is the result of a call.
type reply struct {
	// page is for opScan, and lacks the topic of its history.
	page letterlog.Page

	// For opLookUp.
	adminapi.LetterStates
	open int64
}

func (q request) appendTo(b []byte) []byte {
	b = kbin.AppendBytes(b, []byte(q.group))
	b = append(b, byte(q.log))
	b = kbin.AppendInt64(b, int64(q.from))
	b = kbin.AppendBool(b, q.confirm)
	return appendIDs(appendIDs(b, q.letters), q.holds)
}

func decodeRequest(d *fields.Reader, t leadercall.Target) request {
	return request{
		op:      t.Op,
		to:      t.Partition,
		group:   d.Text(math.MaxInt32),
		log:     letterlog.Log(d.Enum(int(letterlog.Letters), int(letterlog.Retries))),
		from:    batch.Offset(d.Natural()),
		confirm: d.Flag(),
		letters: decodeIDs(d),
		holds:   decodeIDs(d),
	}
}

func appendIDs(b []byte, ids []letterlog.ID) []byte {
	b = kbin.AppendInt32(b, int32(len(ids)))
	for _, id := range ids {
		b = kbin.AppendUuid(b, id)
	}
	return b
}

func decodeIDs(d *fields.Reader) (ids []letterlog.ID) {
	for range d.Length(letterlog.IDsMax) {
		ids = append(ids, d.Uuid())
	}
	return ids
}

func (r reply) appendTo(b []byte) []byte {
	for _, offset := range []batch.Offset{r.page.Start, r.page.Next, r.page.End} {
		b = kbin.AppendInt64(b, int64(offset))
	}
	b = kbin.AppendInt32(b, int32(r.page.History.Term))
	b = kbin.AppendInt32(b, int32(len(r.page.Events)))
	for _, e := range r.page.Events {
		b = append(kbin.AppendInt64(b, int64(e.Offset)), byte(e.State))
		b = kbin.AppendUuid(kbin.AppendUuid(b, e.ID), e.Hold)
	}

	b = kbin.AppendInt64(append(b, byte(r.Index)), r.open)
	b = kbin.AppendInt32(b, int32(len(r.States)))
	for _, state := range r.States {
		b = append(b, byte(state))
	}
	return appendIDs(b, r.Letters)
}

func decodeReply(d *fields.Reader) (r reply) {
	offset := func() batch.Offset { return batch.Offset(d.Natural()) }
	state := func() letterlog.State { return letterlog.State(d.Enum(int(letterlog.Unknown), int(letterlog.Retried))) }

	r.page = letterlog.Page{Start: offset(), Next: offset(), End: offset(), History: letterlog.History{Term: batch.Term(d.Int32())}}
	for range d.Length(letterlog.PageEvents + letterlog.IDsMax) {
		r.page.Events = append(r.page.Events, letterlog.Event{Offset: offset(), State: state(), ID: d.Uuid(), Hold: d.Uuid()})
	}

	r.Index = adminapi.IndexStatus(d.Enum(int(adminapi.NoIndex), int(adminapi.IndexReady)))
	r.open = d.Natural()
	for range d.Length(letterlog.IDsMax) {
		r.States = append(r.States, state())
	}
	r.Letters = decodeIDs(d)
	return r
}

// answers reports whether a scan has advanced, or a lookup has a result for each ID.
func (r reply) answers(q request) bool {
	if q.op == opScan {
		return r.page.Next > q.from || r.page.Next >= r.page.End
	}
	return r.Index != adminapi.IndexReady || len(r.States) == len(q.letters) && len(r.Letters) == len(q.holds)
}
