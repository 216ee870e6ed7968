package keyindex

import (
	"math/bits"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A merge combines between mergeRunsMin and mergeRunsMax runs, unless their rows exceed the limit.
const mergeRunsMin, mergeRunsMax = 4, 8

// planMerge notes whether runs and floor call for a merge. The caller holds mu.
func (x *Index) planMerge() { x.mergeDue = len(x.plan(x.runs, x.floor)) > 0 }

// plan returns the neighbors to replace next, or nil. Expired runs come first, since they cost nothing.
func (x *Index) plan(runs []*run, floor batch.Offset) []*run {
	if n := countExpired(runs, floor); n > 0 {
		return runs[:n]
	}
	if group := cheapestGroup(runs, x.runRows); group != nil {
		return group
	}
	// Rewriting the oldest run whenever half of it has expired writes its rows about once more.
	if len(runs) > 0 && runs[0].Records >= int64(x.memtableRows) && floor-runs[0].First >= runs[0].Next-floor {
		return runs[:1]
	}
	return nil
}

func countExpired(runs []*run, floor batch.Offset) (n int) {
	for n < len(runs) && runs[n].Next <= floor {
		n++
	}
	return n
}

// level is the same for runs of similar size. Powers of four are in the middle of their levels.
func level(r *run) int { return bits.Len64(uint64(r.Records)) / 2 }

// cheapestGroup returns the neighbors with the fewest rows that should merge, or nil.
//
// A run with more than half the limit of rows is full, and never merges. Between full runs, a group
// reaches from the oldest run to the last one of the highest level, and the rest is divided likewise.
// So small runs between larger ones merge too, and each level has at most three runs when none is due.
func cheapestGroup(runs []*run, limit int64) (cheapest []*run) {
	full := func(r *run) bool { return r.Records > limit/2 }
	for len(runs) > 0 {
		if full(runs[0]) {
			runs = runs[1:]
			continue
		}
		last := 0
		for i := 1; i < len(runs) && !full(runs[i]); i++ {
			if level(runs[i]) >= level(runs[last]) {
				last = i
			}
		}
		group := runs[:min(last+1, mergeRunsMax)]
		runs = runs[last+1:]
		if len(group) < mergeRunsMin {
			continue
		}
		for countRows(group) > limit {
			group = group[:len(group)-1]
		}
		if cheapest == nil || countRows(group) < countRows(cheapest) {
			cheapest = group
		}
	}
	return slices.Clip(cheapest)
}

func countRows(runs []*run) (rows int64) {
	for _, r := range runs {
		rows += r.Records
	}
	return rows
}
