package dedupe

import (
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum returns a digest of the canonical encoding (see AppendTo): the CRC-32C of the bytes
// before the producer count, plus the CRC-32C of each producer. Summing avoids a sort. It visits
// every producer.
func (t *Table) Checksum() uint64 { return NewPendingState(t).Checksum() }

// Checksum returns the checksum that the table will have once all proposals are applied.
func (ps *PendingState) Checksum() uint64 {
	rules := ps.Rules()
	b := appendHeader(nil, rules, ps.Clock(), ps.LeaderStart(), ps.watermarks)
	sum := uint64(crc32.Checksum(b, castagnoli))
	add := func(id batch.ProducerID, p *producer, x extras) {
		b = p.appendTo(b[:0], id, rules, x)
		sum += uint64(crc32.Checksum(b, castagnoli))
	}
	for id, p := range ps.table.producers.all {
		if ps.overlay.get(id) == nil {
			add(id, p, ps.table.extrasOf(id))
		}
	}
	for id, p := range ps.overlay.all {
		if p.n != 0 {
			add(id, &p.producer, p.extras)
		}
	}
	return sum
}
