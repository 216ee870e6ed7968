package dedupe

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// MaxExpiredPerEntry is the most producers that one expire or evict entry may list (56 KiB).
const MaxExpiredPerEntry = 4096

// expiredBytes is the encoded size of an ExpiredProducer.
const expiredBytes = 8 + 2 + 4

// ExpiredProducer identifies a producer that an expire or evict entry removes, with the state that
// the leader saw when it proposed the entry.
type ExpiredProducer struct {
	ID           batch.ProducerID
	Epoch        batch.Epoch
	NextSequence batch.Sequence
}

// AppendExpired appends the payload of an expire or evict entry to dst and returns the result. The
// list must have 1 to MaxExpiredPerEntry producers. The encoding is big-endian, in list order: u32
// count, {id i64, epoch i16, next sequence i32}.
func AppendExpired(dst []byte, list []ExpiredProducer) []byte {
	if len(list) < 1 || len(list) > MaxExpiredPerEntry {
		invariant.Bug("expire entry with %d producers, must be 1 to %d", len(list), MaxExpiredPerEntry)
	}

	order := binary.BigEndian
	dst = order.AppendUint32(dst, uint32(len(list)))
	for _, f := range list {
		dst = order.AppendUint64(dst, uint64(f.ID))
		dst = order.AppendUint16(dst, uint16(f.Epoch))
		dst = order.AppendUint32(dst, uint32(f.NextSequence))
	}
	return dst
}

// ParseExpired decodes all of src as written by AppendExpired. It rejects an out-of-range count, a
// length that does not match the count, and negative fields. It does not retain src, and allocates
// in proportion to len(src) whatever the count says.
func ParseExpired(src []byte) ([]ExpiredProducer, error) {
	r := fields.NewReader(src)
	n := r.Uint32()
	if n < 1 || n > MaxExpiredPerEntry || len(r.Src) != int(n)*expiredBytes {
		return nil, fmt.Errorf("parse expired producers: invalid count %d for %d bytes", n, len(r.Src))
	}

	list := make([]ExpiredProducer, n)
	for i := range list {
		f := ExpiredProducer{
			ID:           batch.ProducerID(r.Uint64()),
			Epoch:        batch.Epoch(r.Uint16()),
			NextSequence: batch.Sequence(r.Uint32()),
		}
		if f.ID < 0 || f.Epoch < 0 || f.NextSequence < 0 {
			return nil, fmt.Errorf("parse expired producers: negative field: producer %d epoch %d next sequence %d", f.ID, f.Epoch, f.NextSequence)
		}
		list[i] = f
	}
	return list, nil
}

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

// check verifies that the watermarks are within their limit, and ascend from the floor.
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
