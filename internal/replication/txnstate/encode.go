package txnstate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// Encoded sizes in bytes. docs/design/formats.md has the layouts.
const (
	beginBytes  = 26
	openBytes   = beginBytes + 8
	spanBytes   = 16
	rangeBytes  = 24
	countsBytes = 12
)

var (
	order      = binary.BigEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// Begin is the content of a begin frame.
type Begin struct {
	txn.Pair
	txn.Ref
	FirstSequence batch.Sequence
}

// AppendTo appends the payload of a begin frame.
func (b Begin) AppendTo(dst []byte) []byte {
	dst = order.AppendUint64(dst, uint64(b.ID))
	dst = order.AppendUint16(dst, uint16(b.Epoch))
	dst = order.AppendUint32(dst, uint32(b.FirstSequence))
	dst = order.AppendUint64(dst, uint64(b.Number))
	return order.AppendUint32(dst, uint32(b.Coordinator))
}

// ParseBegin decodes the payload of a begin frame.
func ParseBegin(data []byte) (Begin, error) {
	if len(data) != beginBytes {
		return Begin{}, fmt.Errorf("begin frame has %d bytes, expected %d", len(data), beginBytes)
	}

	b := Begin{
		Pair: txn.Pair{
			ID:    batch.ProducerID(order.Uint64(data)),
			Epoch: batch.Epoch(order.Uint16(data[8:])),
		},
		FirstSequence: batch.Sequence(order.Uint32(data[10:])),
		Ref: txn.Ref{
			Number:      txn.Number(order.Uint64(data[14:])),
			Coordinator: int32(order.Uint32(data[22:])),
		},
	}
	if b.ID < 0 || b.Epoch < 0 || b.FirstSequence < 0 || b.Coordinator < -1 ||
		(b.Number == 0) != (b.Coordinator == -1) {
		return Begin{}, fmt.Errorf("invalid transaction %+v", b)
	}
	return b, nil
}

// AppendTo appends the payload of an aborted frame.
func (f Frame) AppendTo(dst []byte) []byte {
	for _, r := range f {
		dst = order.AppendUint64(dst, uint64(r.ProducerID))
		dst = appendOffset(dst, r.First)
		dst = appendOffset(dst, r.Marker)
	}
	return dst
}

// ParseFrame decodes the payload of an aborted frame, which it does not retain.
func ParseFrame(data []byte) (Frame, error) {
	if len(data) == 0 || len(data)%rangeBytes != 0 {
		return nil, fmt.Errorf("aborted frame has %d bytes, expected a multiple of %d", len(data), rangeBytes)
	}
	return parseRanges(data, -1)
}

// parseRanges decodes ranges whose markers ascend from above the offset previous.
func parseRanges(data []byte, previous batch.Offset) ([]Range, error) {
	ranges := make([]Range, 0, len(data)/rangeBytes)
	for ; len(data) > 0; data = data[rangeBytes:] {
		r := Range{
			ProducerID: batch.ProducerID(order.Uint64(data)),
			First:      offsetAt(data[8:]),
			Marker:     offsetAt(data[16:]),
		}
		if r.ProducerID < 0 || r.First < 0 || r.Marker < r.First || r.Marker <= previous {
			return nil, fmt.Errorf("invalid aborted transaction %+v after offset %d", r, previous)
		}
		ranges = append(ranges, r)
		previous = r.Marker
	}
	return ranges, nil
}

func appendOffset(dst []byte, o batch.Offset) []byte { return order.AppendUint64(dst, uint64(o)) }

func offsetAt(data []byte) batch.Offset { return batch.Offset(order.Uint64(data)) }

// AppendTo appends the state's section of a snapshot. Equal states have equal encodings.
func (s *State) AppendTo(dst []byte) []byte {
	// An empty state has no encoding, so a partition without transactions stores nothing for them.
	frames, recent := s.aborted.parts()
	if len(s.open)+len(frames)+len(recent) == 0 {
		return dst
	}

	for _, n := range []int{len(s.open), len(frames), len(recent)} {
		dst = order.AppendUint32(dst, uint32(n))
	}

	for _, o := range s.All() {
		dst = Begin{Pair: o.Pair, Ref: o.Ref, FirstSequence: o.FirstSequence}.AppendTo(dst)
		dst = appendOffset(dst, o.FirstOffset)
	}
	for _, span := range frames {
		dst = appendOffset(dst, span.First)
		dst = appendOffset(dst, span.Last)
	}
	return Frame(recent).AppendTo(dst)
}

// Checksum returns a digest of the encoding.
func (s *State) Checksum() uint64 { return uint64(crc32.Checksum(s.AppendTo(nil), castagnoli)) }

var errSize = errors.New("transaction state has the wrong size")

// Parse decodes the output of State.AppendTo, which it does not retain.
func Parse(data []byte) (s State, _ error) {
	if len(data) == 0 {
		return s, nil
	}
	if len(data) <= countsBytes {
		return s, errSize
	}

	// The counts must explain the length exactly, so nothing below reads past the end.
	open := int64(order.Uint32(data))
	spans := int64(order.Uint32(data[4:]))
	ranges := int64(order.Uint32(data[8:]))
	data = data[countsBytes:]
	if int64(len(data)) != open*openBytes+spans*spanBytes+ranges*rangeBytes {
		return s, errSize
	}

	previousID := batch.ProducerID(-1)
	for range open {
		b, err := ParseBegin(data[:beginBytes])
		if err != nil {
			return State{}, err
		}
		first := offsetAt(data[beginBytes:])
		if b.ID <= previousID || first < 0 {
			return State{}, fmt.Errorf("invalid open transaction of producer %d from offset %d", b.ID, first)
		}

		s.add(b.openAt(first))
		data = data[openBytes:]
		previousID = b.ID
	}

	frames := make([]Span, spans)
	previous := batch.Offset(-1)
	for i := range frames {
		span := Span{First: offsetAt(data), Last: offsetAt(data[8:])}
		if span.First < 0 || span.Last < span.First || span.Last <= previous {
			return State{}, fmt.Errorf("invalid aborted frame %+v after offset %d", span, previous)
		}

		frames[i] = span
		data = data[spanBytes:]
		previous = span.Last
	}

	recent, err := parseRanges(data, previous)
	s.aborted = newIndex(frames, recent)
	return s, err
}
