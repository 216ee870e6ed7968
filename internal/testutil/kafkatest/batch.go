package kafkatest

import (
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Batch builds a batch of n records for a producer. The batch ends with payload, which is a header
// value of the last record.
func Batch(id batch.ProducerID, epoch batch.Epoch, sequence batch.Sequence, n int32, payload string) []byte {
	b := rawclient.Idempotent(id, epoch, sequence, make([][]byte, n-1)...)
	raw := b.Bytes()
	last := binary.AppendVarint([]byte{0, 0}, int64(n-1))
	last = append(last, 1, 1, 2, 0) // no key, no value, one header with an empty key
	last = append(binary.AppendVarint(last, int64(len(payload))), payload...)
	raw = append(binary.AppendVarint(raw, int64(len(last))), last...)
	binary.BigEndian.PutUint32(raw[rawclient.FieldBatchLength:], uint32(len(raw)-12))
	binary.BigEndian.PutUint32(raw[rawclient.FieldLastOffsetDelta:], uint32(n-1))
	binary.BigEndian.PutUint32(raw[rawclient.FieldCount:], uint32(n))
	return Seal(raw)
}

// Plain is like Batch without a producer ID.
func Plain(n int32, payload string) []byte {
	return Batch(-1, -1, -1, n, payload)
}

// Transactional sets the transactional bit of b and returns b.
func Transactional(b []byte) []byte {
	b[rawclient.FieldAttributes+1] |= 1 << 4
	return Seal(b)
}

// Seal updates the checksum of b and returns b.
func Seal(b []byte) []byte {
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// Codec returns the compression codec of the given name. It panics if there is none.
func Codec(name string) codectest.Codec {
	return codectest.Codecs[slices.IndexFunc(codectest.Codecs, func(c codectest.Codec) bool { return c.Name == name })]
}

// Zeros builds a compressed batch of one record with size zero bytes.
func Zeros(c codectest.Codec, size int) []byte {
	return c.Compress(rawclient.Plain(make([]byte, size)).Bytes())
}
