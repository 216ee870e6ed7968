package raftlog

import (
	"cmp"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// OffsetRange is the offsets from First up to, but not including, Next.
type OffsetRange struct{ First, Next batch.Offset }

// Len returns the number of offsets.
func (r OffsetRange) Len() int64 { return int64(r.Next - r.First) }

func (r OffsetRange) overlaps(other OffsetRange) bool {
	return max(r.First, other.First) < min(r.Next, other.Next)
}

// Subtract returns the offsets that are in one of ranges and in none of holes, as the fewest ascending
// ranges. The arguments may be unordered, overlap and have empty ranges.
func Subtract(ranges, holes []OffsetRange) (rest []OffsetRange) {
	byFirst := func(a, b OffsetRange) int { return cmp.Compare(a.First, b.First) }
	add := func(r OffsetRange) {
		if n := len(rest) - 1; n >= 0 && rest[n].Next >= r.First {
			rest[n].Next = max(rest[n].Next, r.Next)
		} else if r.Len() > 0 {
			rest = append(rest, r)
		}
	}
	holes = slices.SortedFunc(slices.Values(holes), byFirst)
	var done batch.Offset
	for _, r := range slices.SortedFunc(slices.Values(ranges), byFirst) {
		r.First, done = max(r.First, done), max(r.Next, done)
		for _, hole := range holes {
			if r.overlaps(hole) {
				add(OffsetRange{r.First, max(r.First, hole.First)})
				r.First = hole.Next
			}
		}
		if r.Len() > 0 {
			add(r)
		}
	}
	return rest
}
