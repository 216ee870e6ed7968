// Package gaps remembers a partition's offset gaps, which have no record for a consumer to process,
// so that they count neither as lag nor as missed.
//
// Transaction markers, aborted records and dropped duplicates all take offsets. A consumer commits
// the offset after its last record. So a group that has read the transaction at offsets 0 to 4 stays
// at 5, which is the marker, while the log ends at 6. Once retention has deleted the marker, the log
// cannot tell any more that the group has missed nothing. The partition therefore keeps its gaps in
// its state.
//
// # Invariants
//
//  1. A gap never has a record that is committed or may still be. Gaps may be missing, which only
//     overstates a count.
//  2. A List is never modified, so other goroutines may read it.
package gaps

import (
	"encoding/binary"
	"errors"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Range is the offsets from First to before Next.
type Range struct{ First, Next batch.Offset }

// RangeBytes is the encoded size of a Range.
const RangeBytes = 16

func (r Range) appendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.First))
	return binary.BigEndian.AppendUint64(dst, uint64(r.Next))
}

var errInvalid = errors.New("invalid list of offset gaps")

func parseRange(b []byte) (Range, error) {
	r := Range{First: batch.Offset(binary.BigEndian.Uint64(b)), Next: batch.Offset(binary.BigEndian.Uint64(b[8:]))}
	if r.First < 0 || r.Next <= r.First {
		return Range{}, errInvalid
	}
	return r, nil
}

// List has gaps in ascending order, with at least one offset between any two.
type List []Range

// Records returns how many offsets from first to before next are in no gap.
func (l List) Records(first, next batch.Offset) int64 {
	records := max(next-first, 0)
	from := sort.Search(len(l), func(i int) bool { return l[i].Next > first })
	for _, gap := range l[from:] {
		if gap.First >= next {
			break
		}
		records -= max(min(gap.Next, next)-max(gap.First, first), 0)
	}
	return int64(records)
}

// RecordsEnd returns the offset after the last record below next. That is next, unless a gap
// precedes it.
func (l List) RecordsEnd(next batch.Offset) batch.Offset {
	for _, gap := range l {
		if gap.First < next && next <= gap.Next {
			return gap.First
		}
	}
	return next
}

// AppendTo appends the encoded list to dst and returns the result.
func (l List) AppendTo(dst []byte) []byte {
	for _, gap := range l {
		dst = gap.appendTo(dst)
	}
	return dst
}

// ParseList decodes the output of AppendTo.
func ParseList(b []byte) (List, error) {
	if len(b)%RangeBytes != 0 {
		return nil, errInvalid
	}

	var l List
	for encoded := range slices.Chunk(b, RangeBytes) {
		gap, err := parseRange(encoded)
		if err != nil || len(l) > 0 && gap.First <= l[len(l)-1].Next {
			return nil, errInvalid
		}
		l = append(l, gap)
	}
	return l, nil
}
