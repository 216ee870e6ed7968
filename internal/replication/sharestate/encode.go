package sharestate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// Frame is the payload of a share frame. docs/design/formats.md describes its bytes.
//
// With a Group it is a reset, which replaces that group's state with one that starts at Position, or
// removes it if Position is zero. Otherwise it has Changes for the group whose state ID is ID. They
// do not repeat the name, which can be long.
type Frame struct {
	Group string
	share.Position
	Ordering
	Changes []Change
}

// The first byte of a frame.
const (
	formReset   = 1
	formChanges = 2
	// formImport is a reset whose Position has Deliveries. It is one frame, so that no leader can find
	// the new state ID without them. It needs cluster version 6.
	formImport = 3
	// formNumbered and formSwitch are the steps of an ordered group. They need cluster version 6.
	formNumbered = 4
	formSwitch   = 5
)

// The bits of a stored status that announce further fields of a Record. They need cluster version 6.
const (
	hasReturned = 8 << iota
	hasCursor
	hasRetries
	statusMax = hasRetries<<1 - 1
)

// orderedMark precedes an ordered group in an encoded State. No other group begins with it, because no
// name is empty.
const orderedMark = 0

// usualSpanBytes is about the size of an encoded head.
const usualSpanBytes = 20

var errInvalid = errors.New("invalid state of share groups")

// AppendTo appends the encoded frame to dst and returns the result.
func (f *Frame) AppendTo(dst []byte) []byte {
	if f.Group != "" {
		form := byte(formReset)
		if f.Deliveries != "" {
			form = formImport
		}

		dst = append(append(dst, form), f.ID[:]...)
		dst = binary.AppendUvarint(dst, uint64(f.Start))
		return append(appendName(dst, f.Group), f.Deliveries...)
	}

	switch f.Step {
	case Unordered:
		dst = append(append(dst, formChanges), f.ID[:]...)
	case Numbered:
		dst = append(append(dst, formNumbered), f.ID[:]...)
		dst = binary.AppendUvarint(dst, uint64(f.Next))
		dst = binary.BigEndian.AppendUint64(dst, f.Number)
	case Switch:
		dst = append(append(dst, formSwitch), f.ID[:]...)
		dst = binary.AppendUvarint(dst, uint64(f.Next))
		dst = append(dst, f.Secret[:]...)
	}

	dst = slices.Grow(dst, usualSpanBytes*len(f.Changes))
	for _, c := range f.Changes {
		dst = appendSpan(dst, c)
	}
	return dst
}

// ParseFrame decodes the output of Frame.AppendTo, and rejects all else. It does not retain b.
func ParseFrame(b []byte) (Frame, error) {
	r := fields.NewReader(b)
	form := r.Number(formSwitch)
	f := Frame{Position: share.Position{ID: r.Uuid()}}

	switch form {
	case formReset, formImport:
		f.Start = readOffset(r)
		f.Group = readName(r)
	case formNumbered:
		f.Ordering = Ordering{Step: Numbered, Next: readOffset(r), Number: uint64(r.Int64())}
	case formSwitch:
		f.Ordering = Ordering{Step: Switch, Next: readOffset(r), Secret: r.Uuid()}
	}

	if form == formImport {
		f.Deliveries = share.Deliveries(r.Span(len(r.Src)))
		r.Require(f.Exists() && f.Deliveries != "" && ValidDeliveries(f.Deliveries))
	}
	for (form == formChanges || form == formNumbered) && len(r.Src) > 0 {
		c := readSpan(r, form == formNumbered)
		r.Require(form == formChanges || c.Next <= f.Next)
		f.Changes = append(f.Changes, c)
	}

	if !r.Ok() || !bytes.Equal(f.AppendTo(nil), b) {
		return Frame{}, errInvalid
	}
	return f, nil
}

// AppendTo appends the encoded state to dst, which is nothing if it has no groups.
func (s *State) AppendTo(dst []byte) []byte {
	for _, g := range s.groups {
		if g.Secret.Exists() {
			dst = append(append(dst, orderedMark), g.Secret[:]...)
			dst = binary.BigEndian.AppendUint64(dst, g.number)
		}

		dst = appendName(dst, g.Name)
		dst = append(dst, g.ID[:]...)
		dst = binary.AppendUvarint(dst, uint64(g.Next))

		dst = binary.AppendUvarint(dst, uint64(g.unfinished.count()))
		for span := range g.Unfinished(AllOffsets) {
			dst = appendSpan(dst, span)
		}
	}
	return dst
}

// Parse decodes the output of State.AppendTo, and rejects all else. It does not retain b.
func Parse(b []byte) (State, error) {
	var s State
	r := fields.NewReader(b)
	for len(r.Src) > 0 {
		g := readGroup(r)
		r.Require(g.Position().Exists())
		r.Require(len(s.groups) == 0 || s.groups[len(s.groups)-1].Name < g.Name)
		s.groups = append(s.groups, g)
	}

	// Encoding it again finds spans that are finished, overlap or are out of order.
	if !r.Ok() || !bytes.Equal(s.AppendTo(nil), b) {
		return State{}, errInvalid
	}
	return s, nil
}

func readGroup(r *fields.Reader) *Group {
	g := &Group{}
	if r.Src[0] == orderedMark {
		r.Number(orderedMark)
		g.Secret = r.Uuid()
		g.number = uint64(r.Int64())
	}

	g.Name = readName(r)
	g.ID = r.Uuid()
	g.Next = readOffset(r)

	for n := r.VarLength(math.MaxInt); n > 0 && r.Ok(); n-- {
		span := readSpan(r, g.Secret.Exists())
		r.Require(span.Next <= g.Next)
		g.put(span)
	}
	return g
}

func appendName(dst []byte, name string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(name))), name...)
}

func appendSpan(dst []byte, span Span[Record]) []byte {
	return appendRun(binary.AppendUvarint(dst, uint64(span.First)), span)
}

// appendRun appends the length and the value of a span.
func appendRun(dst []byte, span Span[Record]) []byte {
	v := span.Value
	dst = binary.AppendUvarint(dst, uint64(span.Len()))
	status := len(dst)
	dst = append(dst, byte(v.Status))
	dst = binary.AppendUvarint(dst, uint64(v.Count))

	if v.Returned != 0 {
		dst[status] |= hasReturned
		dst = binary.AppendUvarint(dst, uint64(v.Returned))
	}
	if v.Key != share.NoKey {
		dst[status] |= hasCursor
		dst = binary.BigEndian.AppendUint64(dst, uint64(v.Key))
		dst = binary.AppendUvarint(dst, uint64(v.Last))
		dst = binary.AppendUvarint(dst, uint64(v.Waiting))
	}
	if v.Retries != 0 {
		dst[status] |= hasRetries
		dst = binary.AppendUvarint(dst, uint64(v.Retries))
	}
	return dst
}

func readOffset(r *fields.Reader) batch.Offset { return batch.Offset(r.Number(math.MaxInt64)) }

func readName(r *fields.Reader) string {
	name := string(r.Span(r.VarLength(math.MaxInt)))
	r.Require(name != "")
	return name
}

func readSpan(r *fields.Reader, ordered bool) Span[Record] {
	span := readSpanAt(r, readOffset(r), math.MaxInt64, ordered)
	r.Require(span.Len() > 0)
	return span
}

// readSpanAt reads the length and the value of a span that starts at first and ends by limit.
func readSpanAt(r *fields.Reader, first, limit batch.Offset, ordered bool) (span Span[Record]) {
	span.First = first
	span.Next = first + batch.Offset(r.Number(int64(limit-first)))

	v := &span.Value
	status := r.Number(statusMax)
	v.Status = Status(status % hasReturned)
	v.Count = share.DeliveryCount(r.Number(math.MaxInt16))

	if status&hasReturned != 0 {
		v.Returned = r.Number(math.MaxInt64)
	}
	if status&hasCursor != 0 {
		v.Cursor = Cursor{Key: share.KeyHash(r.Int64()), Last: batch.Offset(r.Number(math.MaxInt64 - 1)), Waiting: r.Number(math.MaxInt64)}
	}
	if status&hasRetries != 0 {
		v.Retries = uint32(r.Number(math.MaxUint32))
	}

	keyed := ordered && v.Key != share.NoKey && v.Status < statuses
	if !r.Require(keyed || v.Status <= Finished && status < hasCursor) {
		return Span[Record]{}
	}
	return span
}
