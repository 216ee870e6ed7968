package metadata

import (
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// idsPerStart is the number of producer ids of one start number.
const idsPerBlock = 1 << 32

// ProducerIDs gives out producer ids from memory: the start number in the upper half, a counter from 0 in the lower. As
// start numbers never repeat, neither do ids, whatever becomes of the node. The zero value has none to give. It is
// safe for concurrent use.
type ProducerIDs struct {
	// The start number in the upper 31 bits, the ids left of it in the lower 33. In one word, so that taking an
	// id is one step: with two, a goroutine could read the old start number, sleep while the last id of it is taken
	// and the next number arrives, and then take counter 0 of the old one for a second time.
	state atomic.Uint64
}

const remainingBits = 33

// Use begins with the ids of a start number, which is higher than any used before, and drops what was left of the old
// one.
func (p *ProducerIDs) Use(block uint32) {
	invariant.Check(block <= ProducerIDBlockMax, "start number %d is too high", block)
	next := uint64(block)<<remainingBits | idsPerBlock
	for {
		old := p.state.Load()
		invariant.Check(uint64(block) > old>>remainingBits, "start number %d is used a second time", block)
		if p.state.CompareAndSwap(old, next) {
			return
		}
	}
}

// Next returns an id that was never given out before. ok is false when there is none left, or was none yet: a new
// start number is needed.
func (p *ProducerIDs) Next() (id batch.ProducerID, ok bool) {
	for {
		old := p.state.Load()
		remaining := old & (1<<remainingBits - 1)
		if remaining == 0 {
			return -1, false
		}
		if p.state.CompareAndSwap(old, old-1) {
			return batch.ProducerID(old>>remainingBits<<32 | (idsPerBlock - remaining)), true
		}
	}
}
