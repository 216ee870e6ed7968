package sharestate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"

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
	Changes []Change
}

// The first byte of a frame.
const (
	formReset   = 1
	formChanges = 2
	// formImport is a reset whose Position has Deliveries. It is one frame, so that no leader can find
	// the new state ID without them. It needs cluster version 6.
	formImport = 3
)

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

	dst = append(append(dst, formChanges), f.ID[:]...)
	for _, c := range f.Changes {
		dst = appendSpan(dst, c)
	}
	return dst
}

// ParseFrame decodes the output of Frame.AppendTo, and rejects all else. It does not retain b.
func ParseFrame(b []byte) (Frame, error) {
	r := fields.NewReader(b)
	form := r.Number(formImport)
	f := Frame{Position: share.Position{ID: r.Uuid()}}

	if form == formReset || form == formImport {
		f.Start = readOffset(r)
		f.Group = readName(r)
	}
	if form == formImport {
		f.Deliveries = share.Deliveries(r.Span(len(r.Src)))
		r.Require(f.Exists() && f.Deliveries != "" && ValidDeliveries(f.Deliveries))
	}
	for form == formChanges && len(r.Src) > 0 {
		f.Changes = append(f.Changes, readSpan(r, Finished))
	}

	if !r.Ok() || !bytes.Equal(f.AppendTo(nil), b) {
		return Frame{}, errInvalid
	}
	return f, nil
}

// AppendTo appends the encoded state to dst, which is nothing if it has no groups.
func (s *State) AppendTo(dst []byte) []byte {
	for _, g := range s.groups {
		dst = appendName(dst, g.Name)
		dst = append(dst, g.ID[:]...)
		dst = binary.AppendUvarint(dst, uint64(g.Next))

		dst = binary.AppendUvarint(dst, uint64(len(g.unfinished.list)))
		for _, span := range g.unfinished.list {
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
		g := &Group{Name: readName(r), ID: r.Uuid(), Next: readOffset(r)}
		for n := r.VarLength(math.MaxInt); n > 0 && r.Ok(); n-- {
			span := readSpan(r, Exhausted)
			r.Require(span.Next <= g.Next)
			g.unfinished.Set(span.Range, span.Value)
		}

		r.Require(g.Position().Exists())
		r.Require(len(s.groups) == 0 || s.groups[len(s.groups)-1].Name < g.Name)
		s.groups = append(s.groups, g)
	}

	// Encoding it again finds spans that overlap or are out of order.
	if !r.Ok() || !bytes.Equal(s.AppendTo(nil), b) {
		return State{}, errInvalid
	}
	return s, nil
}

func appendName(dst []byte, name string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(name))), name...)
}

func appendSpan(dst []byte, span Span[Record]) []byte {
	dst = binary.AppendUvarint(dst, uint64(span.First))
	dst = binary.AppendUvarint(dst, uint64(span.Len()))
	dst = binary.AppendUvarint(dst, uint64(span.Value.Status))
	return binary.AppendUvarint(dst, uint64(span.Value.Count))
}

func readOffset(r *fields.Reader) batch.Offset { return batch.Offset(r.Number(math.MaxInt64)) }

func readName(r *fields.Reader) string {
	name := string(r.Span(r.VarLength(math.MaxInt)))
	r.Require(name != "")
	return name
}

// readSpanAt reads the length and the value of a span that starts at first and ends by limit.
func readSpanAt(r *fields.Reader, first, limit batch.Offset, highest Status) (span Span[Record]) {
	span.First = first
	span.Next = first + batch.Offset(r.Number(int64(limit-first)))
	span.Value.Status = Status(r.Number(int64(highest)))
	span.Value.Count = share.DeliveryCount(r.Number(math.MaxInt16))
	return span
}

func readSpan(r *fields.Reader, highest Status) Span[Record] {
	span := readSpanAt(r, readOffset(r), math.MaxInt64, highest)
	r.Require(span.Len() > 0)
	return span
}
