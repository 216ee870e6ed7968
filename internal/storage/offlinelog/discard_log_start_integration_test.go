//go:build integration

package offlinelog

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// One or two corrupt sites, at every position relative to the log start and to the segment and
// snapshot boundaries.
func TestDiscardCorruptionAtEveryPosition(t *testing.T) {
	for _, segments := range []int{1, 3} {
		for start := range batch.Offset(3 * segments) {
			p, sites := newTrimmed(t, segments, start)
			for a := range sites {
				for b := a; b < len(sites); b++ {
					corrupt := slices.Compact([]site{sites[a], sites[b]})
					what := fmt.Sprintf("%d segments, log start %d, corrupt %+v", segments, start, corrupt)
					p.discardTrimmedAndCheck(t, p.flip(t, int64(7*a+11*b)+int64(start), corrupt...), start, what, corrupt...)
				}
			}
		}
	}
}

// trimmedCases are the plans that copy a segment, repair a header or carry the log start in the
// intent.
func trimmedCases(t *testing.T) []corruptCase {
	t.Helper()
	p, sites := newTrimmed(t, 2, 4) // sites: header, empty, 0, 1, 2; header, 3, 4, log start, 5
	q, early := newTrimmed(t, 2, 1)
	r, late := newTrimmed(t, 2, 5)
	return []corruptCase{
		{"below the log start in the last segment", p, p.flip(t, 30, sites[6])},
		{"the header below the log start", p, p.flip(t, 30, sites[5])},
		{"below the log start and at the end", p, p.flip(t, 30, sites[6], sites[9])},
		{"below the log start in an old segment", q, q.flip(t, 30, early[2])},
		{"before the entry that moved the log start", q, q.flip(t, 30, early[7])},
		{"live records at both ends", q, q.flip(t, 30, early[3], early[7])},
		{"nothing valid reaches the log start", r, r.flip(t, 30, late[7], late[8], late[9])},
		{"the log start entry and the batch before it", r, r.flip(t, 30, late[7], late[8])},
	}
}
