package mirrorrules

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// OffsetGapMax limits an offset gap. It takes a year to use that many offsets at a million records
// a second, so a longer gap is a corrupt base offset, whose fillers could use up the mirror's disk.
const OffsetGapMax = 1 << 45

// MirroredBatch is a batch for a mirror.
type MirroredBatch struct {
	batch.Header
	Bytes []byte
}

// Records returns the number of records for applications.
func (b MirroredBatch) Records() int64 {
	if b.Control() {
		return 0
	}
	return int64(b.Count)
}

// Converter turns the responses of one source partition into the batches that continue its mirror.
//
// An offset gap is best hidden in the batch before it, so the Converter holds back the last batch
// with records until it has seen the next one, or has reached the last stable offset.
type Converter struct {
	end    batch.Offset       // of the batches that were returned
	held   recordclient.Batch // starts at end; zero if none is held
	proven batch.Offset       // the offsets from end to here have no other records than those of held
	start  batch.Offset       // the source's log start offset at the beginning
}

// NewConverter returns a Converter for a mirror that ends at end, and a source whose log starts at
// start.
func NewConverter(end, start batch.Offset) *Converter {
	return &Converter{end: end, proven: end, start: start}
}

// Next returns the offset to fetch.
func (c *Converter) Next() batch.Offset { return max(c.proven, c.start) }

// HeldBytes returns the size of the batch that is held back.
func (c *Converter) HeldBytes() int { return len(c.held.Bytes) }

// Add takes the response to a fetch at Next, and returns the batches that are complete. They reuse
// the response's bytes, which the Converter does not retain. With a BadBatchError, they reach up to
// the bad batch.
func (c *Converter) Add(r recordclient.Response) (mirrored []MirroredBatch, _ error) {
	batches, err := stableBatches(r, c.Next())
	for _, b := range batches {
		var failed error
		if mirrored, failed = c.add(mirrored, b); failed != nil {
			return c.fill(mirrored, c.proven), failed
		}
	}

	// The log start offset can lie inside a batch, so it proves an offset gap only in an empty log.
	start := batch.Offset(r.LogStartOffset)
	emptyLog := len(r.RecordBatches) == 0 && r.LogStartOffset == r.HighWatermark
	if emptyLog && start == c.Next() {
		if err = c.checkOffsetGap(start); err == nil {
			c.proven = start
		}
	}

	if err != nil || c.Next() >= r.LastStable() {
		return c.fill(mirrored, c.proven), err
	}

	// The held batch is from this response, whose bytes the Converter must not retain.
	if slices.ContainsFunc(batches, recordclient.Batch.Visible) {
		c.held.Bytes = slices.Clone(c.held.Bytes)
	}
	return mirrored, nil
}

// Flush returns what is held back. The Converter can go on, but an offset gap that follows needs a
// filler.
func (c *Converter) Flush() []MirroredBatch { return c.fill(nil, c.proven) }

func (c *Converter) add(mirrored []MirroredBatch, b recordclient.Batch) (_ []MirroredBatch, err error) {
	if err := c.checkOffsetGap(b.BaseOffset); err != nil {
		return mirrored, err
	}

	next := b.NextOffset()
	if b.Visible() && b.BaseOffset < c.proven {
		if b, err = cut(b, c.proven); err != nil {
			return mirrored, err
		}
	}

	if b.Visible() {
		if b.Size > adminapi.MirroredBytesMax {
			reason := fmt.Sprintf("it has %d bytes, above the limit of %d", b.Size, adminapi.MirroredBytesMax)
			return mirrored, recordclient.BadBatchError{Offset: b.BaseOffset, Reason: reason}
		}
		mirrored = c.fill(mirrored, b.BaseOffset)
		c.held = b
	}
	c.proven = next
	return mirrored, nil
}

func (c *Converter) checkOffsetGap(next batch.Offset) error {
	if next-c.end <= OffsetGapMax {
		return nil
	}
	return recordclient.BadBatchError{Offset: next, Reason: fmt.Sprintf("it is more than %d offsets after the mirror's end at %d", int64(OffsetGapMax), c.end)}
}

// fill appends the batches that take the mirror up to the offset to. It alone decides how offset
// gaps are stored: the held batch is extended as far as a batch can reach, and fillers cover the
// rest.
func (c *Converter) fill(mirrored []MirroredBatch, to batch.Offset) []MirroredBatch {
	for c.end < to {
		last := min(to, c.end+batch.SpanMax) - 1

		next := MirroredBatch{Bytes: c.held.Bytes}
		if next.Bytes != nil {
			next.Header = batch.MakeMirrored(next.Bytes, last)
		} else {
			next.Bytes = batch.NewFiller(c.end, last)
			next.Header, _ = batch.ParseHeader(next.Bytes)
		}

		mirrored = append(mirrored, next)
		c.held = recordclient.Batch{}
		c.end = last + 1
	}
	return mirrored
}

// cut returns an uncompressed batch with the offsets of b from base on, or a batch without records.
//
// A mirror can end inside a batch of its source. For example, it has copied the batch from a
// replica that had compacted it, and the next leader has not.
func cut(b recordclient.Batch, base batch.Offset) (recordclient.Batch, error) {
	out := slices.Clone(b.Bytes[:batch.HeaderSize])
	kept := batch.Survivors{Last: b.LastOffset(), MaxTimestamp: math.MinInt64}

	err := b.EachRecord(record.NewDecompressor(record.WindowMax), func(r record.Record) {
		if r.Offset >= base {
			out = appendWithOffsetDelta(out, r.Encoded, int64(r.Offset-base))
			kept.Count++
			kept.MaxTimestamp = max(kept.MaxTimestamp, r.Timestamp)
		}
	})
	if err != nil || kept.Count == 0 {
		return recordclient.Batch{}, err
	}

	batch.SetOffsetAndTerm(out, base, 0)
	batch.SetCodec(out, 0)
	return recordclient.Batch{Header: batch.SetSurvivors(out, kept), Bytes: out}, nil
}

// appendWithOffsetDelta appends a valid record with another offset delta.
func appendWithOffsetDelta(dst, encoded []byte, delta int64) []byte {
	const attributesSize = 1
	attributesAt := skipVarint(encoded, 0)
	deltaAt := skipVarint(encoded, attributesAt+attributesSize)

	before := encoded[attributesAt:deltaAt]
	replaced := binary.AppendVarint(nil, delta)
	after := encoded[skipVarint(encoded, deltaAt):]

	dst = binary.AppendVarint(dst, int64(len(before)+len(replaced)+len(after)))
	dst = append(dst, before...)
	dst = append(dst, replaced...)
	return append(dst, after...)
}

func skipVarint(b []byte, at int) int {
	for b[at] >= 0x80 {
		at++
	}
	return at + 1
}
