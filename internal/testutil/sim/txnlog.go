package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// beginBytes is the size of a begin frame.
const beginBytes = 26

// txnLog is the reference model of a partition's transactions. It follows docs/design/formats.md
// and shares no code with package txnstate. It is also stricter, since no simulated loss is
// accepted: a batch or marker outside an open transaction is an error.
type txnLog struct {
	open map[batch.ProducerID]*part
	// frames has the lowest and highest offset of each aborted frame that the state still lists,
	// and recent the aborted parts since the last one.
	frames [][2]batch.Offset
	recent []*part
	// stable has, by offset, the last stable offset after its batch, whatever the log start offset.
	stable []batch.Offset
	// removed has the producers that were ever expired or evicted.
	removed map[batch.ProducerID]bool
}

func newTxnLog() *txnLog {
	return &txnLog{open: map[batch.ProducerID]*part{}, removed: map[batch.ProducerID]bool{}}
}

// part is what one partition has of one transaction.
type part struct {
	txn.Pair
	number txn.Number
	frame  []byte // that began it
	first  batch.Offset
	marker batch.Offset // -1 while it is open
	commit bool
}

// aborted reports whether an abort marker has ended p, which may be nil.
func (p *part) aborted() bool { return p != nil && p.marker >= 0 && !p.commit }

// stableAt returns the last stable offset of a replica with a high watermark.
func (t *txnLog) stableAt(high batch.Offset) batch.Offset {
	if high == 0 {
		return 0
	}
	return t.stable[high-1]
}

// begin applies a begin frame.
func (t *txnLog) begin(e seglog.Entry) (*part, error) {
	if len(e.Data) != beginBytes {
		return nil, fmt.Errorf("begin frame of %d bytes", len(e.Data))
	}
	p := &part{
		Pair:   txn.Pair{ID: batch.ProducerID(number(e.Data[:8])), Epoch: batch.Epoch(number(e.Data[8:10]))},
		number: txn.Number(number(e.Data[14:22])), frame: bytes.Clone(e.Data), first: batch.Offset(len(t.stable)), marker: -1,
	}
	if other := t.open[p.ID]; other != nil {
		return nil, fmt.Errorf("producer %x begins transaction %x while %x is open", p.ID, p.number, other.number)
	}
	t.open[p.ID] = p
	return p, nil
}

// add applies any batch, and returns its part or nil.
func (t *txnLog) add(h batch.Header, data []byte) (*part, error) {
	p := t.open[h.ProducerID]
	switch {
	case h.Transactional() != (p != nil), p != nil && p.Epoch != h.ProducerEpoch, p == nil && h.Control():
		return nil, fmt.Errorf("batch %+v does not match its producer's open transaction %+v", h, p)
	case h.Control():
		p.marker, p.commit = h.BaseOffset, data[batch.HeaderSize+8] == 1
		if delete(t.open, p.ID); !p.commit {
			t.recent = append(t.recent, p)
		}
	}
	stable := h.NextOffset()
	for _, open := range t.open {
		stable = min(stable, open.first)
	}
	for range h.LastOffsetDelta + 1 {
		t.stable = append(t.stable, stable)
	}
	return p, nil
}

// applyFrame applies an aborted frame, which must hold exactly the recent ranges.
func (t *txnLog) applyFrame(e seglog.Entry) error {
	if want := t.appendRecent(nil); len(want) == 0 || !bytes.Equal(e.Data, want) {
		return fmt.Errorf("aborted frame = %x, want %x", e.Data, want)
	}
	span := [2]batch.Offset{t.recent[0].first, t.recent[len(t.recent)-1].marker}
	for _, p := range t.recent {
		span[0] = min(span[0], p.first)
	}
	t.frames, t.recent = append(t.frames, span), nil
	return nil
}

// dropBefore applies a log start offset.
func (t *txnLog) dropBefore(start batch.Offset) {
	t.frames = slices.DeleteFunc(t.frames, func(span [2]batch.Offset) bool { return span[1] < start })
	t.recent = slices.DeleteFunc(t.recent, func(p *part) bool { return p.marker < start })
}

// appendTo appends the state as section 4 of a snapshot.
func (t *txnLog) appendTo(b []byte) []byte {
	if len(t.open)+len(t.frames)+len(t.recent) == 0 {
		return b
	}
	for _, count := range []int{len(t.open), len(t.frames), len(t.recent)} {
		b = binary.BigEndian.AppendUint32(b, uint32(count))
	}
	for _, id := range slices.Sorted(maps.Keys(t.open)) {
		b = appendOffsets(append(b, t.open[id].frame...), t.open[id].first)
	}
	for _, span := range t.frames {
		b = appendOffsets(b, span[:]...)
	}
	return t.appendRecent(b)
}

func (t *txnLog) appendRecent(b []byte) []byte {
	for _, p := range t.recent {
		b = appendOffsets(binary.BigEndian.AppendUint64(b, uint64(p.ID)), p.first, p.marker)
	}
	return b
}

func appendOffsets(b []byte, offsets ...batch.Offset) []byte {
	for _, o := range offsets {
		b = binary.BigEndian.AppendUint64(b, uint64(o))
	}
	return b
}

func (t *txnLog) checksum() uint64 {
	return uint64(crc32.Checksum(t.appendTo(nil), crc32.MakeTable(crc32.Castagnoli)))
}
