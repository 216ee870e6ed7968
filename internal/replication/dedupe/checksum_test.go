package dedupe

import (
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// checksumOf computes the checksum from a table's encoding, as specified in docs/formats.md.
func checksumOf(table []byte) uint64 {
	n, rules2 := tableBytes, binary.BigEndian.Uint16(table) == Rules2
	if rules2 {
		n += leaderStartBytes
	}
	n += watermarkBytes * int(binary.BigEndian.Uint32(table[n-4:]))
	sum := uint64(crc32.Checksum(table[:n], castagnoli))
	for rest := table[n+4:]; len(rest) > 0; rest = rest[n:] {
		batches := int(rest[producerBytes-1])
		if n = producerBytes + batchBytes*batches; rules2 {
			n += runBytes + int(rest[n+runBytes-1]&1)*batches*extraBytes
		}
		sum += uint64(crc32.Checksum(rest[:n], castagnoli))
	}
	return sum
}

// BenchmarkChecksum uses a partition at the default producer limit.
func BenchmarkChecksum(b *testing.B) {
	const producers = 100_000
	table := New(Rules2, 0)
	for i := range windowMax * producers {
		sequence := batch.Sequence(i / producers)
		table.Record(batch.Identity{ID: batch.ProducerID(i % producers), First: sequence, Last: sequence}, batch.Offset(i))
	}
	for b.Loop() {
		table.Checksum()
	}
}
