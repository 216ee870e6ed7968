package dedupe

import (
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum is the same for tables with the same canonical bytes (AppendTo): the sum of the CRC-32C of all that stands before the
// count of producers, and of the CRC-32C of each producer. A sum needs no order, and so nothing is sorted. It looks at every producer.
func (t *Table) Checksum() uint64 { return NewPendingState(t).Checksum() }

// Checksum is that of the table as it will be when all proposals are applied.
func (h *PendingState) Checksum() uint64 {
	b := appendFront(nil, h.table.rules, h.Clock(), h.marks)
	sum := uint64(crc32.Checksum(b, castagnoli))
	add := func(id batch.ProducerID, p *producer) {
		b = p.appendTo(b[:0], id)
		sum += uint64(crc32.Checksum(b, castagnoli))
	}
	for id, p := range h.table.producers.all {
		if h.touched.get(id) == nil {
			add(id, p)
		}
	}
	for id, p := range h.touched.all {
		if p.n != 0 {
			add(id, &p.producer)
		}
	}
	return sum
}
