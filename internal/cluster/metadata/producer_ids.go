package metadata

import (
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// idsPerBlock is the number of producer IDs in a block.
const idsPerBlock = 1 << 32

// ProducerIDs issues producer IDs from memory: the block number in the upper 32 bits and a counter
// from 0 in the lower. Blocks never repeat, so neither do IDs, even across crashes. The zero value
// has no IDs. It is safe for concurrent use.
type ProducerIDs struct {
	// state holds the block in the upper 31 bits and its remaining IDs in the lower 33. One word
	// makes Next atomic. With two, a goroutine could read the old block, pause while the next block
	// arrives, and then issue counter 0 of the old block again.
	state atomic.Uint64
}

const remainingBits = 33

// Use switches to a block and drops the rest of the previous one. It panics unless the block is
// higher than all earlier ones.
func (p *ProducerIDs) Use(block uint32) {
	invariant.Check(block <= ProducerIDBlockMax, "producer ID block %d is too high", block)
	next := uint64(block)<<remainingBits | idsPerBlock
	for {
		old := p.state.Load()
		invariant.Check(uint64(block) > old>>remainingBits, "producer ID block %d is reused", block)
		if p.state.CompareAndSwap(old, next) {
			return
		}
	}
}

// Next returns an unused ID. ok is false if a new block is needed.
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
