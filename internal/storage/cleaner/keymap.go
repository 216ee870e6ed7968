package cleaner

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"math"
	"math/bits"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	slotBytes = 24
	// The table starts with at most initialSlotsMax slots and grows by growthFactor. The factor is
	// large because the old and the new table must fit the limit together.
	initialSlotsMax = 4096
	growthFactor    = 8
)

// digest stands for a key: the first 128 bits of its salted SHA-256.
type digest [2]uint64

// slot is empty if next is 0.
type slot struct {
	key  digest
	next batch.Offset // the offset after the key's newest record
}

// keyMap maps keys to their newest offsets. It is a hash table with linear probing that is
// allocated by the first put.
type keyMap struct {
	slots    []slot
	keys     int
	slotsMax int

	salt [16]byte
	sha  hash.Hash
	sum  [sha256.Size]byte
}

// newKeyMap returns a map that takes at most limit bytes, but has room for at least one key.
func newKeyMap(limit int64, salt [16]byte) *keyMap {
	slots := min(limit, math.MaxInt) / slotBytes * growthFactor / (growthFactor + 1)
	return &keyMap{slotsMax: int(max(slots, 2)), salt: salt, sha: sha256.New()}
}

func (m *keyMap) digest(key []byte) digest {
	m.sha.Reset()
	m.sha.Write(m.salt[:])
	m.sha.Write(key)
	sum := m.sha.Sum(m.sum[:0])
	return digest{binary.LittleEndian.Uint64(sum), binary.LittleEndian.Uint64(sum[8:])}
}

// find returns the slot of a key, or the empty slot where it belongs.
func (m *keyMap) find(key digest) *slot {
	i, _ := bits.Mul64(key[0], uint64(len(m.slots)))
	for {
		if s := &m.slots[i]; s.next == 0 || s.key == key {
			return s
		}
		i++
		if i == uint64(len(m.slots)) {
			i = 0
		}
	}
}

// put records the newest offset of a key. It reports false if the key is new and the map is full.
func (m *keyMap) put(key []byte, offset batch.Offset) bool {
	if m.slots == nil {
		m.grow()
	}
	d := m.digest(key)
	s := m.find(d)
	if s.next == 0 {
		if m.keys >= len(m.slots)*4/5 {
			if len(m.slots) == m.slotsMax {
				return false
			}
			m.grow()
			s = m.find(d)
		}
		m.keys++
	}
	*s = slot{d, offset + 1}
	return true
}

func (m *keyMap) grow() {
	old, size := m.slots, m.slotsMax
	for size > initialSlotsMax && size/growthFactor > len(old) {
		size /= growthFactor
	}
	m.slots = make([]slot, size)
	for _, s := range old {
		if s.next != 0 {
			*m.find(s.key) = s
		}
	}
}

// supersedes reports whether the map has a newer record of the key.
func (m *keyMap) supersedes(key []byte, offset batch.Offset) bool {
	return m.keys > 0 && m.find(m.digest(key)).next > offset+1
}

// oldest returns the lowest offset in the map, or math.MaxInt64 if it is empty.
func (m *keyMap) oldest() batch.Offset {
	oldest := batch.Offset(math.MaxInt64)
	for _, s := range m.slots {
		if s.next != 0 {
			oldest = min(oldest, s.next-1)
		}
	}
	return oldest
}

// offsetsIn returns a bit for each offset from from to end, which is set if the map has the offset.
// It returns nil if that would take more memory than the table's growth did.
func (m *keyMap) offsetsIn(from, end batch.Offset) []uint64 {
	words := int64(end-from)/64 + 1
	if end <= from || words > int64(len(m.slots))*slotBytes/growthFactor/8 {
		return nil
	}
	set := make([]uint64, words)
	for _, s := range m.slots {
		if i := s.next - 1 - from; s.next != 0 && i >= 0 && s.next <= end {
			set[i/64] |= 1 << (i % 64)
		}
	}
	return set
}

// reset empties the map and keeps its table.
func (m *keyMap) reset() {
	clear(m.slots)
	m.keys = 0
}
