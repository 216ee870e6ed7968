package sharefetch

import (
	"iter"
	"math"
	"sort"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// indexInterval is the number of records for each entry of decoded.index.
const indexInterval = 16

// decoded is a batch whose records are valid, and can be found without parsing those before them.
type decoded struct {
	header batch.Header
	// stored is the whole batch. plain has its uncompressed records, and may be a part of stored.
	stored, plain []byte
	index         []indexEntry
}

// indexEntry locates a record: it starts at plain[at], and has so many records before it.
type indexEntry struct {
	offset     batch.Offset
	at, before int32
}

// newDecoded validates and indexes the uncompressed records of a batch. It copies neither slice.
func newDecoded(stored []byte, h batch.Header, plain []byte) (*decoded, error) {
	d := &decoded{header: h, stored: stored, plain: plain}

	var at, before int32
	for r, err := range record.All(plain, h) {
		if err != nil {
			return nil, err
		}
		if before%indexInterval == 0 {
			d.index = append(d.index, indexEntry{offset: r.Offset, at: at, before: before})
		}
		at += int32(len(r.Encoded))
		before++
	}
	return d, nil
}

// seek returns the last index entry at or below an offset, or else the first.
func (d *decoded) seek(offset batch.Offset) indexEntry {
	above := sort.Search(len(d.index), func(i int) bool { return d.index[i].offset > offset })
	return d.index[max(above-1, 0)]
}

// records yields the records that the batch has in some ranges. It never reads a record again that it
// has yielded, so the loop may overwrite those.
func (d *decoded) records(ranges share.Ranges) iter.Seq[record.Record] {
	return func(yield func(record.Record) bool) {
		rest := ranges

	seeking:
		for len(rest) > 0 {
			// Without its first records, a batch is like one that compaction has thinned out.
			start := d.seek(rest[0].First)
			h := d.header
			h.Count -= start.before

			for r := range record.All(d.plain[start.at:], h) {
				rest = rangesAbove(rest, r.Offset)
				switch {
				case len(rest) == 0:
					return
				case r.Offset >= rest[0].First:
					if !yield(r) {
						return
					}
				case rest[0].First-r.Offset > indexInterval && d.seek(rest[0].First).offset > r.Offset:
					continue seeking
				}
			}
			return
		}
	}
}

// runs yields the runs of consecutive records that the batch has in a range.
func (d *decoded) runs(in share.Range) iter.Seq[share.Range] {
	return func(yield func(share.Range) bool) {
		var run share.Range
		for r := range d.records(share.Ranges{in}) {
			if run.Len() > 0 && run.Next == r.Offset {
				run.Next++
				continue
			}
			if run.Len() > 0 && !yield(run) {
				return
			}
			run = share.Range{First: r.Offset, Next: r.Offset + 1}
		}

		if run.Len() > 0 {
			yield(run)
		}
	}
}

// trimmedSize returns the number of bytes that appendTrimmed appends.
func (d *decoded) trimmedSize(records share.Ranges) int {
	switch {
	case len(records) == 0:
		return 0
	case records.Len() >= int64(d.header.Count):
		return len(d.stored)
	}

	size := batch.HeaderSize
	for r := range d.records(records) {
		if size += len(r.Encoded); size >= len(d.stored) {
			return len(d.stored)
		}
	}
	return size
}

// appendTrimmed appends an uncompressed batch with only some of the records, or the stored batch if
// that is no larger. Each offset of records must have a record in the batch. dst may be the bytes
// before d.stored in the same buffer.
//
// The result is what compaction could have left, which every client reads. Its records keep their
// bytes, and the header keeps the base offset, last offset, base timestamp, producer and flags.
func (d *decoded) appendTrimmed(dst []byte, records share.Ranges) []byte {
	switch d.trimmedSize(records) {
	case 0:
		return dst
	case len(d.stored):
		return appendMoved(dst, d.stored)
	}

	start := len(dst)
	dst = append(dst, d.stored[:batch.HeaderSize]...)
	batch.SetCodec(dst[start:], 0)

	survivors := batch.Survivors{Last: d.header.LastOffset(), MaxTimestamp: math.MinInt64}
	for r := range d.records(records) {
		dst = append(dst, r.Encoded...)
		survivors.Count++
		survivors.MaxTimestamp = max(survivors.MaxTimestamp, r.Timestamp)
	}
	batch.SetSurvivors(dst[start:], survivors)
	return dst
}

// appendMoved is append, but copies nothing if b already follows dst in the same buffer.
func appendMoved(dst, b []byte) []byte {
	if end := len(dst) + len(b); end <= cap(dst) && &dst[:end][len(dst)] == &b[0] {
		return dst[:end]
	}
	return append(dst, b...)
}

// rangesAbove drops the leading ranges that end at or before an offset.
func rangesAbove(ranges share.Ranges, offset batch.Offset) share.Ranges {
	for len(ranges) > 0 && ranges[0].Next <= offset {
		ranges = ranges[1:]
	}
	return ranges
}

// eachBatch yields whole batches with their headers, and stops at one that is malformed.
func eachBatch(batches []byte) iter.Seq2[batch.Header, []byte] {
	return func(yield func(batch.Header, []byte) bool) {
		for {
			h, ok := batch.ParseHeader(batches)
			ok = ok && h.Size >= batch.HeaderSize && h.Size <= len(batches) &&
				h.BaseOffset <= batch.MaxBaseOffset && h.LastOffsetDelta >= 0 && h.Count >= 0
			if !ok || !yield(h, batches[:h.Size]) {
				return
			}
			batches = batches[h.Size:]
		}
	}
}
