package keyrules

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"strconv"

	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
)

// MaxKeysPerBatch limits the records with an idempotency key in one batch.
const MaxKeysPerBatch = 1 << 18

// With dedup.scope=topic, the keys themselves are sent to the other partitions. These limit one
// key, and all but the last of a batch together.
const (
	TopicKeyBytesMax    = wire.TopicKeyBytesMax
	RawBytesPerBatchMax = 16 << 20
)

// The sizes of a Key in a keys frame and in memory.
const (
	keyBytes       = 16 + 4 + 4
	keyMemoryBytes = keyBytes + 4
)

// Key is the idempotency key of one record.
type Key struct {
	Fingerprint keyindex.Fingerprint
	// Checksum covers the record's key and value, and is stored to detect conflicts. It is a keyed
	// hash with Settings.Hashed, and otherwise equals CRC. Both are 0 with ByContent.
	Checksum uint32
	// Delta is the record's offset delta.
	Delta int32
	// CRC is the checksum that the record would have in a row from before Settings.Hashed.
	CRC uint32
}

// Matches reports whether a row of this partition with the given checksum has the key's payload.
//
// A row does not say which kind of checksum it has, so either kind may match. That does not weaken
// the keyed hash: without knowing it, nobody can choose a payload whose CRC equals it.
func (k *Key) Matches(checksum uint32) bool { return checksum == k.Checksum || checksum == k.CRC }

// Keys holds the idempotency keys of one batch. It must not be modified.
type Keys struct {
	// List is in record order.
	List []Key
	// Records counts the batch's records, and Missing those without an idempotency key. Keyless
	// counts those with an idempotency key but no record key, whose duplicates a producer may send
	// to different partitions; it is 0 with dedup.scope=topic.
	Records, Missing, Keyless int32
	// OtherCase counts the Missing records that have their key in a header whose name differs from
	// dedup.header only in case. Spelling is the first such name.
	OtherCase int32
	Spelling  string
	// TooMany means that the batch exceeds MaxKeysPerBatch or RawBytesPerBatchMax. Only Records is
	// set then. It is not an error yet, because the batch may be a retry of a stored one.
	TooMany bool

	firstMissing int32 // an offset delta
	// firstHeaders lists the headers of that record for an error message. It is set only with ByHeader.
	firstHeaders string
	// firsts holds, for each key of List, the position of the first with its fingerprint. It is nil
	// if all fingerprints differ.
	firsts []int32
	// With dedup.scope=topic, key i of List is raw[bounds[i]:bounds[i+1]].
	raw     []byte
	bounds  []int32
	tooLong *TooLongError
	scheme  *Scheme
}

// From reports whether the keys come from a scheme that equals s. Nil and zero Keys never do.
func (k *Keys) From(s *Scheme) bool { return k != nil && k.scheme != nil && k.scheme.Equal(s) }

func (k *Keys) noteMissing(r *record.Record, delta int32) {
	k.Missing++
	if k.Missing == 1 {
		k.firstMissing = delta
		if k.scheme.by == ByHeader {
			k.firstHeaders = listHeaders(r)
		}
	}

	if name, value := k.scheme.headerInOtherCase(r); len(value) > 0 {
		k.OtherCase++
		if k.OtherCase == 1 {
			k.Spelling = string(name)
		}
	}
}

const (
	// listedNameBytes is how much listHeaders shows of one name.
	listedNameBytes = 64
	// listedHeadersBytes is the length from which it only counts further headers.
	listedHeadersBytes = 300
)

// listHeaders returns the quoted names of a record's headers, or "" if it has none. The names come
// from a client, so their length and number are limited. Values may be secret, and are left out.
func listHeaders(r *record.Record) string {
	var list []byte
	omitted := 0
	for name, value := range r.Headers() {
		if len(list) >= listedHeadersBytes {
			omitted++
			continue
		}
		if len(list) > 0 {
			list = append(list, ", "...)
		}

		list = strconv.AppendQuote(list, string(name[:min(len(name), listedNameBytes)]))
		if len(name) > listedNameBytes {
			list = append(list, "..."...)
		}
		if len(value) == 0 {
			list = append(list, " (empty)"...)
		}
	}

	if omitted > 0 {
		list = fmt.Appendf(list, " and %d more", omitted)
	}
	return string(list)
}

// keepRaw copies the next key of a batch whose records have plainBytes. Keys often have one length.
func (k *Keys) keepRaw(key []byte, plainBytes int) {
	if k.bounds == nil {
		k.raw = make([]byte, 0, min(cap(k.List)*len(key), plainBytes, RawBytesPerBatchMax))
		k.bounds = make([]int32, 1, cap(k.List)+1)
	}

	k.raw = append(k.raw, key...)
	k.bounds = append(k.bounds, int32(len(k.raw)))
}

// Raw returns the idempotency key of List[i]. Only a scheme with TopicScope keeps it.
func (k *Keys) Raw(i int) []byte { return k.raw[k.bounds[i]:k.bounds[i+1]] }

// RawBytes returns the memory behind Raw.
func (k *Keys) RawBytes() int { return cap(k.raw) + cap(k.bounds)*4 }

// Bytes returns the memory that the keys hold, without RawBytes.
func (k *Keys) Bytes() int {
	if k == nil {
		return 0
	}
	return cap(k.List)*keyMemoryBytes + cap(k.firsts)*4
}

// KeysBytesMax returns an upper bound on Keys.Bytes for a batch with the given number of records.
func KeysBytesMax(records int32) int {
	return min(int(records), MaxKeysPerBatch) * (keyMemoryBytes + 4)
}

// findRepeats returns Keys.firsts for list. Fingerprints are uniform and clients cannot choose
// them, so their first bytes serve as the hash.
func findRepeats(list []Key) []int32 {
	if len(list) < 2 {
		return nil
	}

	// slots is a hash table with linear probing. That of a small batch needs no allocation.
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

		// The key is a repeat. Most batches have none, and need no result.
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
