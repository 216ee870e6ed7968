// Package appendtimes keeps the wall-clock times by which a partition's records had been appended.
// It is pure.
//
// A record's age counts from the later of its timestamp and its append. A batch is stored as its
// producer sent it, and so has no append time. Instead the leader commits a Point now and then, such
// as "the offsets below 500 had been appended by 12:05". Every replica keeps these points in a
// Timeline, which is a section of its snapshots. They therefore outlast the segments that compaction
// removes, and reach new replicas and backups.
//
// # Invariants
//
//  1. The offsets of a timeline ascend. Its times need not, because a clock may have been wrong.
//  2. No change gives a retained offset an earlier time than it had.
//  3. A timeline has at most MaxPoints points, and is never modified once it has been returned.
package appendtimes

import (
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// MaxPoints limits a timeline to 4 KiB. Beyond it, old points are merged, which makes some records
// look younger by a small fraction of their age.
const MaxPoints = 256

const pointBytes = 16

var errInvalid = errors.New("invalid append times")

// Point says that all offsets below Next had been appended by Time, in Unix milliseconds.
type Point struct {
	Next batch.Offset
	Time int64
}

// AppendTo appends the encoded point to dst.
func (p Point) AppendTo(dst []byte) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.Next))
	return binary.BigEndian.AppendUint64(dst, uint64(p.Time))
}

// ParsePoint decodes the result of Point.AppendTo.
func ParsePoint(data []byte) (Point, error) {
	if len(data) != pointBytes {
		return Point{}, errInvalid
	}

	p := Point{
		Next: batch.Offset(binary.BigEndian.Uint64(data)),
		Time: int64(binary.BigEndian.Uint64(data[8:])),
	}
	if p.Next <= 0 || p.Time < 0 {
		return Point{}, errInvalid
	}
	return p, nil
}

// Timeline holds the points of one partition. The zero value is empty.
type Timeline []Point

// End returns the offset below which the timeline has a time for every retained record.
func (t Timeline) End() batch.Offset {
	if len(t) == 0 {
		return 0
	}
	return t[len(t)-1].Next
}

// AppendedBy returns a time by which the offsets below next had been appended, or false if next is
// above End.
func (t Timeline) AppendedBy(next batch.Offset) (int64, bool) {
	if later := t.From(next - 1); len(later) > 0 {
		return later[0].Time, true
	}
	return 0, false
}

// AppendedBefore returns the offset below which all records are known to have been appended before
// a time.
func (t Timeline) AppendedBefore(time int64) (next batch.Offset) {
	for _, p := range t {
		if p.Time >= time {
			break
		}
		next = p.Next
	}
	return next
}

// From returns the points that a log needs if it starts at offset start.
func (t Timeline) From(start batch.Offset) Timeline { return t[t.countUpTo(start):] }

// UpTo returns the points that remain true if the offsets from end on get other records.
func (t Timeline) UpTo(end batch.Offset) Timeline { return t[:t.countUpTo(end)] }

func (t Timeline) countUpTo(offset batch.Offset) int {
	return sort.Search(len(t), func(i int) bool { return t[i].Next > offset })
}

// With returns the timeline with p at its end. A point that adds no offsets changes nothing, so an
// entry can be applied twice.
func (t Timeline) With(p Point) Timeline {
	if p.Next <= t.End() {
		return t
	}

	grown := slices.Concat(t, Timeline{p})
	if len(grown) <= MaxPoints {
		return grown
	}

	i := grown.leastNeeded()
	grown[i+1].Time = max(grown[i+1].Time, grown[i].Time)
	return slices.Delete(grown, i, i+1)
}

// leastNeeded returns the index of the point whose neighbors are closest to each other, relative to
// their age. The gaps between points thus grow with their age, as the retention times do that could
// depend on them.
func (t Timeline) leastNeeded() (index int) {
	newest := t[len(t)-1].Time
	lowest := math.Inf(1)
	for i := 1; i < len(t)-1; i++ {
		gap := t[i+1].Time - t[i-1].Time
		age := max(newest-t[i+1].Time, 1)
		if cost := float64(gap) / float64(age); cost < lowest {
			index, lowest = i, cost
		}
	}
	return index
}

// AppendTo appends the encoded timeline to dst. An empty one has no bytes.
func (t Timeline) AppendTo(dst []byte) []byte {
	for _, p := range t {
		dst = p.AppendTo(dst)
	}
	return dst
}

// Parse decodes the result of Timeline.AppendTo.
func Parse(data []byte) (Timeline, error) {
	if len(data) > MaxPoints*pointBytes {
		return nil, errInvalid
	}

	var t Timeline
	for encoded := range slices.Chunk(data, pointBytes) {
		p, err := ParsePoint(encoded)
		if err != nil || p.Next <= t.End() {
			return nil, errInvalid
		}
		t = append(t, p)
	}
	return t, nil
}
