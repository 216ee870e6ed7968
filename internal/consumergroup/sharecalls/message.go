package sharecalls

import (
	"errors"
	"math"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Each operation has its own limits, so reports cannot keep joins out.
const (
	opJoin leadercall.Op = iota + 1
	opReport
	opProgress
	opPark
	opList
	// opExport is opProgress with the group's deliveries. It needs cluster version 6.
	opExport
	// opDefaults asks a coordinator for a group's defaults. It needs cluster version 6.
	opDefaults
	// opHolds lists a group's held keys, and opResolve reopens or skips some. They need cluster version 6.
	opHolds
	opResolve
)

// A reply may end with one extension, which is left out if it is zero.
const (
	hasParked = iota + 1
	hasDelayed
	hasListing
)

// These may follow the extension, in this order, and need cluster version 6.
const (
	// hasDeliveries precedes the deliveries of a reply's position, unless they are empty.
	hasDeliveries = hasListing + 1 + iota
	hasCurrentDefaults
	hasFlow
	hasHolds
	hasResolved
)

// protocol describes the calls. docs/design/formats.md has the layout of their messages.
var protocol = &leadercall.Protocol[request, reply]{
	Kind:   leadercall.Shares,
	LastOp: opResolve,

	TargetOf:      request.target,
	AppendRequest: request.appendTo,
	DecodeRequest: decodeRequest,
	AppendReply:   reply.appendTo,
	DecodeReply:   decodeReply,
	Answers:       reply.answers,

	// Only opResolve fails with these, so no node below cluster version 6 gets their codes.
	Errors: []error{2: share.ErrDiskFull},

	ErrBusy:      errors.New("too many share group calls are in flight"),
	ErrMalformed: errors.New("malformed message about share groups"),
}

// request is a call to the leader of a partition.
type request struct {
	op    leadercall.Op
	to    metadata.PartitionID
	group string
	// from is the partition that joins or reports. A join has only the start offset of position.
	from     metadata.PartitionID
	position share.Position
	// earlierStart is share.Join.ProposedEarlier. It needs cluster version 6, unless it is 0.
	earlierStart batch.Offset
	// leader replaces group in opList. It is the node whose partitions are wanted.
	leader int32

	// The arguments of opHolds and opResolve, whose Group is group.
	holds      share.HoldsQuery
	resolution share.Resolution
}

// reply is the result of a call. A join and a report set only the position and parked.
type reply struct {
	position                 share.Position
	lag, locked, deadLetters int64
	logStart, highWatermark  batch.Offset
	gaps                     gaps.List

	// The extensions, for a position, opProgress and opList.
	parked  bool
	delayed int64
	listing share.Listing

	defaults settings.ShareDefaults // for opJoin and opDefaults
	flow     flow                   // for opProgress and opExport
	holds    share.HoldsPage
	resolved []share.Resolved
}

// flow has the fields of a share.Progress that need cluster version 6.
type flow struct {
	held, blocked int64
	stop          share.Stop
}

func (q request) target() leadercall.Target { return leadercall.Target{Op: q.op, Partition: q.to} }

func (q request) asksForProgress() bool { return q.op == opProgress || q.op == opExport }

func (q request) asksForPosition() bool { return q.op == opJoin || q.op == opReport || q.op == opPark }

func (q request) appendTo(b []byte) []byte {
	if q.op == opList {
		return kbin.AppendInt32(b, q.leader)
	}

	b = kbin.AppendBytes(b, []byte(q.group))
	switch {
	case q.op == opHolds:
		return appendHoldsQuery(b, q.holds)
	case q.op == opResolve:
		return appendResolution(b, q.resolution)
	case !q.asksForPosition():
		return b
	}

	b = leadercall.AppendPartition(b, q.from)
	b = appendPosition(b, q.position)
	if q.earlierStart > 0 {
		b = kbin.AppendInt64(b, int64(q.earlierStart))
	}
	return b
}

func decodeRequest(d *fields.Reader, t leadercall.Target) request {
	if t.Op == opList {
		return request{op: t.Op, to: t.Partition, leader: d.Int32()}
	}

	q := request{op: t.Op, to: t.Partition, group: d.Text(math.MaxInt32)}
	switch {
	case q.op == opHolds:
		q.holds = decodeHoldsQuery(d, q.group)
	case q.op == opResolve:
		q.resolution = decodeResolution(d, q.group)
	case q.asksForPosition():
		q.from = leadercall.ReadPartition(d)
		q.position = decodePosition(d)
	}
	if q.op == opJoin && len(d.Src) > 0 {
		q.earlierStart = batch.Offset(d.Natural())
		d.Require(q.earlierStart > 0)
	}
	return q
}

func appendPosition(b []byte, p share.Position) []byte {
	b = kbin.AppendUuid(b, p.ID)
	return kbin.AppendInt64(b, int64(p.Start))
}

func decodePosition(d *fields.Reader) share.Position {
	return share.Position{ID: d.Uuid(), Start: batch.Offset(d.Natural())}
}

func (r reply) appendTo(b []byte) []byte {
	b = appendPosition(b, r.position)
	for _, n := range []int64{r.lag, r.locked, r.deadLetters, int64(r.logStart), int64(r.highWatermark)} {
		b = kbin.AppendInt64(b, n)
	}

	b = kbin.AppendInt32(b, int32(len(r.gaps)))
	b = r.gaps.AppendTo(b)

	switch {
	case r.parked:
		b = append(b, hasParked)
	case r.delayed > 0:
		b = kbin.AppendInt64(append(b, hasDelayed), r.delayed)
	case r.lists():
		b = appendListing(append(b, hasListing), r.listing)
	}

	if r.position.Deliveries != "" {
		b = kbin.AppendBytes(append(b, hasDeliveries), []byte(r.position.Deliveries))
	}
	if r.defaults == settings.CurrentShareDefaults {
		b = append(b, hasCurrentDefaults)
	}
	if r.flow != (flow{}) {
		b = kbin.AppendInt64(append(b, hasFlow), r.flow.held)
		b = append(kbin.AppendInt64(b, r.flow.blocked), byte(r.flow.stop))
	}
	if r.listsHolds() {
		b = appendHolds(append(b, hasHolds), r.holds)
	}
	if len(r.resolved) > 0 {
		b = appendResolved(append(b, hasResolved), r.resolved)
	}
	return b
}

func (r reply) listsHolds() bool { return r.holds.ID != share.StateID{} }

func (r reply) lists() bool { return len(r.listing.Readers) > 0 || r.listing.Unlisted > 0 }

func appendListing(b []byte, l share.Listing) []byte {
	b = kbin.AppendInt64(b, l.Unlisted)
	b = kbin.AppendInt32(b, int32(len(l.Readers)))
	for _, r := range l.Readers {
		b = kbin.AppendBytes(b, []byte(r.Group))
		b = kbin.AppendUuid(b, r.Topic)
		b = kbin.AppendInt32(b, int32(len(r.Partitions)))
		for _, p := range r.Partitions {
			b = appendPosition(kbin.AppendInt32(b, p.Index), p.Position)
		}
	}
	return b
}

func decodeListing(d *fields.Reader) share.Listing {
	l := share.Listing{Unlisted: d.Natural()}
	for range d.Length(len(d.Src) / share.ReaderBytes) {
		r := share.Reader{Group: d.Text(math.MaxInt32), Topic: d.Uuid()}
		for range d.Length(len(d.Src) / share.ReadPartitionBytes) {
			r.Partitions = append(r.Partitions, share.ReadPartition{Index: d.Int32(), Position: decodePosition(d)})
		}
		l.Readers = append(l.Readers, r)
	}
	return l
}

func decodeReply(d *fields.Reader) (r reply) {
	r.position = decodePosition(d)
	r.lag = d.Natural()
	r.locked = d.Natural()
	r.deadLetters = d.Natural()
	r.logStart = batch.Offset(d.Natural())
	r.highWatermark = batch.Offset(d.Natural())

	for range d.Length(gaps.Max) {
		r.gaps = append(r.gaps, gaps.Range{First: batch.Offset(d.Natural()), Next: batch.Offset(d.Natural())})
	}

	if len(d.Src) > 0 && d.Src[0] < hasDeliveries {
		r.decodeExtension(d)
	}
	if follows(d, hasDeliveries) {
		r.position.Deliveries = share.Deliveries(d.Text(share.DeliveriesBytesMax))
		d.Require(r.position.Deliveries != "")
	}
	if follows(d, hasCurrentDefaults) {
		r.defaults = settings.CurrentShareDefaults
	}
	if follows(d, hasFlow) {
		r.flow = flow{held: d.Natural(), blocked: d.Natural(), stop: share.Stop(d.Enum(0, int(share.Stops)-1))}
		d.Require(r.flow != flow{})
	}
	if follows(d, hasHolds) {
		r.holds = decodeHolds(d)
		d.Require(r.listsHolds())
	}
	if follows(d, hasResolved) {
		r.resolved = decodeResolved(d)
		d.Require(len(r.resolved) > 0)
	}
	return r
}

// follows consumes the next byte if that announces an optional part, and reports whether it did.
func follows(d *fields.Reader, part byte) bool {
	found := len(d.Src) > 0 && d.Src[0] == part
	if found {
		d.Uint8()
	}
	return found
}

func (r *reply) decodeExtension(d *fields.Reader) {
	switch d.Enum(hasParked, hasListing) {
	case hasParked:
		r.parked = true
	case hasDelayed:
		r.delayed = d.Natural()
		d.Require(r.delayed > 0)
	case hasListing:
		r.listing = decodeListing(d)
		d.Require(r.lists())
	}
}

// answers reports whether a reply has no results that its request does not ask for.
func (r reply) answers(q request) bool {
	asksForPosition := q.asksForPosition()
	hasProgress := r.lag|r.locked|r.deadLetters|r.delayed != 0 || r.logStart|r.highWatermark != 0 || r.gaps != nil || r.flow != flow{}
	return (q.asksForProgress() || !hasProgress) && (asksForPosition || !r.parked) && (q.op == opList || !r.lists()) &&
		(asksForPosition || q.op == opExport || r.position.Deliveries == "") &&
		(q.op == opJoin || q.op == opDefaults || r.defaults == settings.EarlierShareDefaults) &&
		(q.op == opHolds || !r.listsHolds()) && len(r.resolved) == len(q.resolution.Heads)
}
