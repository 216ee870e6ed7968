package sharequeue

import "sync/atomic"

// hintBytes is the memory of a hint, in a slice that may be half empty.
const hintBytes = 16

// HintBudget limits the hints of several Leaders. It is safe for concurrent use.
type HintBudget struct{ left atomic.Int64 }

// NewHintBudget returns a budget for this many bytes.
func NewHintBudget(bytes int64) *HintBudget {
	b := &HintBudget{}
	b.left.Store(bytes / hintBytes)
	return b
}

// take reports whether there was room for one more hint.
func (b *HintBudget) take() bool {
	if b.left.Add(-1) < 0 {
		b.left.Add(1)
		return false
	}
	return true
}

func (b *HintBudget) release(hints int) { b.left.Add(int64(hints)) }
