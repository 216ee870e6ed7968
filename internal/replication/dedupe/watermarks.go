package dedupe

import (
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// maxWatermarks is the most producer ID blocks for which a partition keeps separate watermarks.
const maxWatermarks = 1024

// floorAll is a floor above every producer ID block, so it covers all IDs.
const floorAll = math.MaxUint32

// expiryWatermarks tracks which producer IDs may have expired on a partition.
type expiryWatermarks struct {
	floor uint32      // covers every ID in a lower block
	list  []watermark // ascending by block, all >= floor, at most maxWatermarks
}

// watermark covers the IDs of one producer ID block up to and including counter.
type watermark struct{ block, counter uint32 }

// clone returns a deep copy.
func (m *expiryWatermarks) clone() expiryWatermarks {
	return expiryWatermarks{floor: m.floor, list: slices.Clone(m.list)}
}

// split returns the block and counter of id, which must be >= 0.
func split(id batch.ProducerID) watermark {
	return watermark{block: uint32(id >> 32), counter: uint32(id)}
}

func (m *expiryWatermarks) find(block uint32) (int, bool) {
	return slices.BinarySearchFunc(m.list, block, func(k watermark, block uint32) int {
		switch {
		case k.block < block:
			return -1
		case k.block > block:
			return 1
		}
		return 0
	})
}

// covers reports whether id may have expired.
func (m *expiryWatermarks) covers(id batch.ProducerID) bool {
	k := split(id)
	if k.block < m.floor {
		return true
	}
	i, ok := m.find(k.block)
	return ok && k.counter <= m.list[i].counter
}

// add raises the watermark of id's block to cover id. Beyond maxWatermarks the lowest block merges
// into the floor, which may cover too many IDs but never too few.
func (m *expiryWatermarks) add(id batch.ProducerID) {
	k := split(id)
	if k.block < m.floor {
		return
	}
	i, ok := m.find(k.block)
	if ok {
		m.list[i].counter = max(m.list[i].counter, k.counter)
		return
	}
	m.list = slices.Insert(m.list, i, k)
	if len(m.list) > maxWatermarks {
		m.floor = m.list[0].block + 1
		m.list = slices.Delete(m.list, 0, 1)
	}
}

// check verifies (D6).
func (m *expiryWatermarks) check() error {
	if len(m.list) > maxWatermarks {
		return fmt.Errorf("check watermarks: %d blocks, limit is %d", len(m.list), maxWatermarks)
	}
	for i, k := range m.list {
		if k.block < m.floor || k.block > math.MaxInt32 || i > 0 && k.block <= m.list[i-1].block {
			return fmt.Errorf("check watermarks: invalid block %d at index %d, floor %d", k.block, i, m.floor)
		}
	}
	return nil
}
