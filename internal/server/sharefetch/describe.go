package sharefetch

import (
	"iter"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
)

// rangesMax limits description.records. A compacted batch can have a range for every record.
const rangesMax = 4096

// description says which offsets of a read have records to deliver.
type description struct {
	// read starts at the turn. Its offsets outside records are gaps, which the leader finishes.
	read share.Range
	// records ascend, and none spans two batches. count is the number of their offsets.
	records []share.Range
	count   int64
	// bytes is the size of the described batches.
	bytes int
}

// decompressFunc calls use with the uncompressed records of a batch.
type decompressFunc func(b []byte, h batch.Header, use func(plain []byte) error) error

// describe describes the batches that a read at the start of a turn has returned. aborted lists the
// transactions whose records are gaps. Beyond the turn, describe stops once it has wanted records.
//
// A read returns the first batch that ends at or above its offset, and leaves out none after that.
// So the offsets before and between the batches are gaps too.
func describe(
	batches []byte, aborted []txnstate.Listed, turn share.Range, wanted int, decompress decompressFunc,
) description {
	d := description{read: share.Range{First: turn.First, Next: turn.First}}
	transactions := abortedTransactions{listed: aborted}

	for h, b := range eachBatch(batches) {
		if h.NextOffset() <= d.read.Next {
			break // the offsets do not ascend, so the rest proves nothing
		}
		offsets := share.Range{First: max(h.BaseOffset, d.read.Next), Next: h.NextOffset()}

		if !transactions.contain(h) && !h.Control() && h.Count != 0 {
			if len(d.records) == rangesMax || offsets.First >= turn.Next && d.count >= int64(wanted) {
				break
			}
			offsets.Next = d.addRecords(b, h, offsets, decompress)
		}

		d.read.Next = offsets.Next
		d.bytes += len(b)
		if offsets.Next < h.NextOffset() {
			break
		}
	}
	return d
}

// addRecords adds the records that a batch has among some of its offsets, and returns the offset up
// to which it has described them.
func (d *description) addRecords(b []byte, h batch.Header, offsets share.Range, decompress decompressFunc) batch.Offset {
	ranges := []share.Range{offsets}

	// A batch that cannot be decoded proves no gap. It is delivered whole, so that its members see
	// the error and the delivery limit applies.
	if h.HasGaps() {
		if decoded, err := decodeRanges(b, h, offsets, rangesMax-len(d.records)+1, decompress); err == nil {
			ranges = decoded
		}
	}

	for _, r := range ranges {
		if len(d.records) == rangesMax {
			return r.First
		}
		d.records = append(d.records, r)
		d.count += r.Len()
	}
	return offsets.Next
}

// decodeRanges returns the first runs of records, at most limit, that a batch has among some
// offsets.
func decodeRanges(
	b []byte, h batch.Header, offsets share.Range, limit int, decompress decompressFunc,
) (ranges []share.Range, err error) {
	err = decompress(b, h, func(plain []byte) error {
		for r, err := range record.All(plain, h) {
			switch last := len(ranges) - 1; {
			case err != nil:
				return err
			case r.Offset < offsets.First:
			case last >= 0 && ranges[last].Next == r.Offset:
				ranges[last].Next++
			case len(ranges) < limit:
				ranges = append(ranges, share.Range{First: r.Offset, Next: r.Offset + 1})
			}
		}
		return nil
	})
	return ranges, err
}

// abortedTransactions follows the aborted transactions through a read, as a consumer does.
type abortedTransactions struct {
	listed []txnstate.Listed // those that have not begun
	open   map[batch.ProducerID]bool
}

// contain reports whether the next batch of the read belongs to an aborted transaction.
func (t *abortedTransactions) contain(h batch.Header) bool {
	for ; len(t.listed) > 0 && t.listed[0].FirstOffset <= h.BaseOffset; t.listed = t.listed[1:] {
		if t.open == nil {
			t.open = make(map[batch.ProducerID]bool)
		}
		t.open[t.listed[0].ProducerID] = true
	}

	aborted := h.Transactional() && t.open[h.ProducerID]
	if aborted && h.Control() {
		delete(t.open, h.ProducerID)
	}
	return aborted
}

// keepAcquired removes the batches that hold none of the acquired records, in place.
func keepAcquired(batches []byte, acquired []share.Acquired) []byte {
	kept, at := 0, 0
	for h, b := range eachBatch(batches) {
		for len(acquired) > 0 && acquired[0].Next <= h.BaseOffset {
			acquired = acquired[1:]
		}
		if len(acquired) == 0 {
			break
		}

		if acquired[0].First < h.NextOffset() {
			if kept < at {
				copy(batches[kept:], b)
			}
			kept += len(b)
		}
		at += len(b)
	}
	return batches[:kept]
}

// eachBatch yields whole batches with their headers, and stops at one that is malformed.
func eachBatch(batches []byte) iter.Seq2[batch.Header, []byte] {
	return func(yield func(batch.Header, []byte) bool) {
		for {
			h, ok := batch.ParseHeader(batches)
			ok = ok && h.Size >= batch.HeaderSize && h.Size <= len(batches) &&
				h.BaseOffset <= batch.MaxBaseOffset && h.LastOffsetDelta >= 0
			if !ok || !yield(h, batches[:h.Size]) {
				return
			}
			batches = batches[h.Size:]
		}
	}
}
