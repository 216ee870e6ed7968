package sharestate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"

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
	d := decoder{rest: b}
	form := d.number(formImport)
	f := Frame{Position: share.Position{ID: d.id()}}

	if form == formReset || form == formImport {
		f.Start = d.offset()
		f.Group = d.name()
	}
	if form == formImport {
		f.Deliveries = share.Deliveries(d.take(len(d.rest)))
		d.require(f.Exists() && ValidDeliveries(f.Deliveries))
	}
	for form == formChanges && len(d.rest) > 0 {
		f.Changes = append(f.Changes, d.span(Finished))
	}

	if d.failed || !bytes.Equal(f.AppendTo(nil), b) {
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
	d := decoder{rest: b}
	for len(d.rest) > 0 {
		g := &Group{Name: d.name(), ID: d.id(), Next: d.offset()}
		for n := d.number(len(d.rest)); n > 0 && !d.failed; n-- {
			span := d.span(Exhausted)
			d.require(span.Next <= g.Next)
			g.unfinished.Set(span.Range, span.Value)
		}

		d.require(g.Position().Exists())
		d.require(len(s.groups) == 0 || s.groups[len(s.groups)-1].Name < g.Name)
		s.groups = append(s.groups, g)
	}

	// Encoding it again finds spans that overlap or are out of order.
	if d.failed || !bytes.Equal(s.AppendTo(nil), b) {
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

// decoder reads fields. After an invalid one it has no bytes left, and returns zero values.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) require(valid bool) bool {
	if !valid {
		*d = decoder{failed: true}
	}
	return valid
}

func (d *decoder) uvarint(limit uint64) uint64 {
	value, n := binary.Uvarint(d.rest)
	if !d.require(n > 0 && value <= limit) {
		return 0
	}
	d.rest = d.rest[n:]
	return value
}

func (d *decoder) number(limit int) int { return int(d.uvarint(uint64(limit))) }

func (d *decoder) offset() batch.Offset { return batch.Offset(d.uvarint(math.MaxInt64)) }

func (d *decoder) take(n int) (b []byte) {
	if d.require(n > 0 && n <= len(d.rest)) {
		b, d.rest = d.rest[:n], d.rest[n:]
	}
	return b
}

func (d *decoder) name() string { return string(d.take(d.number(len(d.rest)))) }

func (d *decoder) id() (id share.StateID) {
	copy(id[:], d.take(len(id)))
	return id
}

func (d *decoder) span(highest Status) (span Span[Record]) {
	span.First = d.offset()
	span.Next = span.First + batch.Offset(d.uvarint(uint64(math.MaxInt64-span.First)))
	span.Value.Status = Status(d.number(int(highest)))
	span.Value.Count = share.DeliveryCount(d.number(math.MaxInt16))

	d.require(span.Len() > 0)
	return span
}
