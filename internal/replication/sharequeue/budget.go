package sharequeue

import "sync/atomic"

const (
	// hintBytes is the memory of a hint, in a slice that may be half empty.
	hintBytes = 16
	// unfinishedBytes is the most memory that an unfinished record takes on its leader and two followers.
	// In a balanced cluster, a node has as much of the others' records as they have of its own.
	unfinishedBytes = 1 << 10
)

// Budget limits the memory that all Leaders of a node use for hints, and for the unfinished records that
// a group has beyond Settings.MaxLocks. It is safe for concurrent use.
type Budget struct {
	// These count what is left. unfinished is negative if new leaders have found more records than fit.
	hints, unfinished atomic.Int64
}

// NewBudget returns a Budget with these sizes in bytes.
func NewBudget(hints, unfinished int64) *Budget {
	b := &Budget{}
	b.hints.Store(hints / hintBytes)
	b.unfinished.Store(unfinished / unfinishedBytes)
	return b
}

// claimHint reports whether there was room for one more hint.
func (b *Budget) claimHint() bool {
	if b.hints.Add(-1) < 0 {
		b.hints.Add(1)
		return false
	}
	return true
}
