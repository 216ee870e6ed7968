package keyindex

import (
	"math/bits"
	"unsafe"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A slot of a memtable has a row's number plus 1 in its low bits. The others come from the
// fingerprint, so that a miss rarely reads a row.
const (
	slotRowBits     = 20
	slotRowMask     = 1<<slotRowBits - 1
	memtableRowsMax = 1 << (slotRowBits - 1)
	memtableRowsMin = 16
)

// memtable is a hash table of rows. It does not change once it is sealed.
type memtable struct {
	rows  []Row    // in offset order
	slots []uint32 // a power of two, at most half full
}

func (m *memtable) bytes() int64 {
	return int64(cap(m.rows))*int64(unsafe.Sizeof(Row{})) + 4*int64(len(m.slots))
}

// end returns the offset after the last row.
func (m *memtable) end() batch.Offset { return m.rows[len(m.rows)-1].Offset + 1 }

// grow makes room for n rows in all.
func (m *memtable) grow(n int) {
	n = 1 << bits.Len(uint(max(n, memtableRowsMin)-1))
	old := m.rows
	m.rows = make([]Row, 0, n)
	m.slots = make([]uint32, 2*n)
	m.add(old)
}

// add inserts rows, for which the table must have room.
func (m *memtable) add(rows []Row) {
	for i := range rows {
		slot, check := m.slot(&rows[i].Fingerprint)
		m.rows = append(m.rows, rows[i])
		*slot = check | uint32(len(m.rows))
	}
}

// find returns the newest row of a fingerprint, or nil.
func (m *memtable) find(fp *Fingerprint) *Row {
	if slot, _ := m.slot(fp); *slot != 0 {
		return &m.rows[*slot&slotRowMask-1]
	}
	return nil
}

// slot returns the slot that has a fingerprint or is free for it, and the fingerprint's bits of a
// slot.
func (m *memtable) slot(fp *Fingerprint) (slot *uint32, check uint32) {
	hash := fp.high() ^ fp.low()
	check = uint32(hash>>32) &^ slotRowMask

	// At least half of the slots are free, so the probing ends.
	for i := uint32(hash); ; i++ {
		slot = &m.slots[i&uint32(len(m.slots)-1)]
		if *slot == 0 || *slot&^slotRowMask == check && m.rows[*slot&slotRowMask-1].Fingerprint == *fp {
			return slot, check
		}
	}
}
