package keyrules

import (
	"bytes"
	"crypto/sha256"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// SameRecords reports whether each record of the batch stored has the key, value and headers of the
// record with the same offset delta in the batch sent. Timestamps and compression may differ, and
// stored may have lost records to idempotency keys or compaction. Both must start with a valid
// header. It fails as Scheme.ExtractBatch does.
func (c *Codecs) SameRecords(stored, sent []byte) (bool, error) {
	storedHeader, _ := batch.ParseHeader(stored)
	sentHeader, _ := batch.ParseHeader(sent)

	// Most clients send a retry with the same bytes.
	if storedHeader.Codec() == sentHeader.Codec() && bytes.Equal(stored[batch.HeaderSize:], sent[batch.HeaderSize:]) {
		return true, nil
	}

	// The batches are hashed one after the other, because large ones are decompressed into shared
	// memory. Two callers that each waited for a second share could wait forever.
	var deltas []int32
	storedSum, err := c.hashRecords(stored, storedHeader, func(delta int32) bool {
		deltas = append(deltas, delta)
		return true
	})
	if err != nil {
		return false, err
	}

	sentSum, err := c.hashRecords(sent, sentHeader, func(delta int32) bool {
		if len(deltas) == 0 || deltas[0] != delta {
			return false
		}
		deltas = deltas[1:]
		return true
	})
	return err == nil && storedSum == sentSum, err
}

// hashRecords returns the SHA-256 of the keys, values and headers of the records that include accepts.
func (c *Codecs) hashRecords(
	b []byte, h batch.Header, include func(delta int32) bool,
) (sum [sha256.Size]byte, err error) {
	f := c.get()
	defer c.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return sum, err
	}

	hash := sha256.New()
	var number [4]byte
	writeNumber := func(n uint32) { hash.Write(order.AppendUint32(number[:0], n)) }
	writeField := func(field []byte) {
		if field == nil {
			writeNumber(math.MaxUint32)
			return
		}
		writeNumber(uint32(len(field)))
		hash.Write(field)
	}

	for r := range record.All(plain, h) { // Parse has checked them
		if !include(int32(r.Offset - h.BaseOffset)) {
			continue
		}
		writeField(r.Key)
		writeField(r.Value)
		for name, value := range r.Headers() {
			writeField(name)
			writeField(value)
		}
		writeField(nil) // no header has a null name, so this ends the record
	}
	return [sha256.Size]byte(hash.Sum(nil)), nil
}
