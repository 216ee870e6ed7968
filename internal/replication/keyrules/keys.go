package keyrules

import (
	"encoding/binary"
	"math/bits"

	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// MaxKeysPerBatch limits the records with an idempotency key in one batch.
const MaxKeysPerBatch = 1 << 18

// keyBytes is the size of a Key, in memory and in a keys frame.
const keyBytes = 16 + 4 + 4

// Key is the idempotency key of one record.
type Key struct {
	Fingerprint keyindex.Fingerprint
	// CRC covers the record's key and value, and detects a conflict. It is 0 with ByContent.
	CRC uint32
	// Delta is the record's offset delta.
	Delta int32
}

// Keys holds the idempotency keys of one batch. It must not be modified.
type Keys struct {
	// List is in record order.
	List []Key
	// Records counts the batch's records, and Missing those without an idempotency key. Keyless
	// counts those with an idempotency key but no record key, whose copies a producer may send to
	// different partitions.
	Records, Missing, Keyless int32
	// TooMany means that the batch has more than MaxKeysPerBatch keys. Only Records is set then.
	// It is not an error yet, because the batch may be a retry of a stored one.
	TooMany bool

	firstMissing int32 // an offset delta
	// firsts holds, for each key of List, the position of the first with its fingerprint. It is nil
	// if all fingerprints differ.
	firsts []int32
	scheme *Scheme
}

// From reports whether the keys come from a scheme that equals s. Nil and zero Keys never do.
func (k *Keys) From(s *Scheme) bool { return k != nil && k.scheme != nil && k.scheme.equal(s) }

// Bytes returns the memory that the keys hold.
func (k *Keys) Bytes() int {
	if k == nil {
		return 0
	}
	return cap(k.List)*keyBytes + cap(k.firsts)*4
}

// KeysBytesMax returns an upper bound on Keys.Bytes for a batch with the given number of records.
func KeysBytesMax(records int32) int { return min(int(records), MaxKeysPerBatch) * (keyBytes + 4) }

// findRepeats returns Keys.firsts for list. Fingerprints are uniform and clients cannot choose
// them, so their first bytes serve as the hash.
func findRepeats(list []Key) []int32 {
	if len(list) < 2 {
		return nil
	}
	var small [256]int32
	slots := small[:] // positions plus 1; at most half are used
	if 2*len(list) > len(small) {
		slots = make([]int32, 1<<bits.Len(uint(2*len(list)-1)))
	}
	mask := uint32(len(slots) - 1)
	var firsts []int32
	for i := range list {
		at := binary.LittleEndian.Uint32(list[i].Fingerprint[:]) & mask
		for slots[at] != 0 && list[slots[at]-1].Fingerprint != list[i].Fingerprint {
			at = (at + 1) & mask
		}
		if slots[at] == 0 {
			slots[at] = int32(i) + 1
			continue
		}
		if firsts == nil {
			firsts = make([]int32, len(list))
			for j := range firsts {
				firsts[j] = int32(j)
			}
		}
		firsts[i] = slots[at] - 1
	}
	return firsts
}
