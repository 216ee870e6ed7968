package dedupe

import (
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// checksumOf computes the checksum from a table's encoding, as specified in docs/formats.md.
func checksumOf(table []byte) uint64 {
	n := tableBytes + watermarkBytes*int(binary.BigEndian.Uint32(table[tableBytes-4:]))
	sum := uint64(crc32.Checksum(table[:n], castagnoli))
	for rest := table[n+4:]; len(rest) > 0; rest = rest[n:] {
		n = producerBytes + batchBytes*int(rest[producerBytes-1])
		sum += uint64(crc32.Checksum(rest[:n], castagnoli))
	}
	return sum
}

// BenchmarkChecksum uses a partition at the default producer limit.
func BenchmarkChecksum(b *testing.B) {
	const producers = 100_000
	table := New(RulesVersion, 0)
	for i := range windowMax * producers {
		sequence := batch.Sequence(i / producers)
		table.Record(batch.Identity{ID: batch.ProducerID(i % producers), First: sequence, Last: sequence}, batch.Offset(i))
	}
	for b.Loop() {
		table.Checksum()
	}
}
