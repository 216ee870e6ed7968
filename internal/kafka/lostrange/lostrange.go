// Package lostrange tells the records that an operator has given up from those that were deleted.
//
// Suppose that `oncemq accept-loss` gives up the offsets 100 to 712 of a log that started at 100. The
// log start offset rises to 713, just as it would by retention, and a mirror that followed it would
// delete the only intact copy. So the partition remembers the *lost range* from 100 to 713. A later
// deletion below offset 300 leaves 300 to 713 of it, and one below 713 or more ends it.
//
// Invariants:
//
//  1. Only a loss widens the range, and only retention or DeleteRecords narrows it.
//  2. The range ends at or below the end of the log. A lost end is no part of it, because new records
//     take those offsets.
package lostrange

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Range is the offsets from First to before Next. It covers all losses of a partition, and so also
// the intact records between two of them. The only empty Range is the zero value.
type Range struct {
	First batch.Offset `json:"first"`
	Next  batch.Offset `json:"next"`
}

// Bytes is the encoded size of a Range that is not empty.
const Bytes = 16

// Of returns the Range from first to before next, which is empty unless first is below next.
func Of(first, next batch.Offset) Range {
	if first >= next {
		return Range{}
	}
	return Range{First: first, Next: next}
}

// Empty reports whether nothing is lost.
func (r Range) Empty() bool { return r == Range{} }

// String returns the first and the last offset.
func (r Range) String() string {
	if r.Empty() {
		return "none"
	}
	return fmt.Sprintf("%d to %d", r.First, r.Next-1)
}

// Hull returns the smallest Range that covers r and other.
func (r Range) Hull(other Range) Range {
	switch {
	case r.Empty():
		return other
	case other.Empty():
		return r
	}
	return Range{First: min(r.First, other.First), Next: max(r.Next, other.Next)}
}

// From returns the part of r from an offset on.
func (r Range) From(first batch.Offset) Range { return Of(max(r.First, first), r.Next) }

// Below returns the part of r below an offset.
func (r Range) Below(next batch.Offset) Range { return Of(r.First, min(r.Next, next)) }

// Within returns the part of r that is also in other.
func (r Range) Within(other Range) Range { return r.From(other.First).Below(other.Next) }

// DeletedBelow returns the offset below which all records of a log were deleted on purpose.
func (r Range) DeletedBelow(logStart batch.Offset) batch.Offset {
	if r.Empty() {
		return logStart
	}
	return min(logStart, r.First)
}

// AppendTo appends First and Next as big-endian i64 to dst, or nothing if r is empty.
func (r Range) AppendTo(dst []byte) []byte {
	if r.Empty() {
		return dst
	}
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.First))
	return binary.BigEndian.AppendUint64(dst, uint64(r.Next))
}

var errInvalid = errors.New("invalid lost range")

// Parse decodes the output of AppendTo.
func Parse(b []byte) (Range, error) {
	if len(b) == 0 {
		return Range{}, nil
	}
	if len(b) != Bytes {
		return Range{}, errInvalid
	}

	r := Range{First: batch.Offset(binary.BigEndian.Uint64(b)), Next: batch.Offset(binary.BigEndian.Uint64(b[8:]))}
	if r.First < 0 || r.Next <= r.First {
		return Range{}, errInvalid
	}
	return r, nil
}
