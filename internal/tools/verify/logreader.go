package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// logReader decodes and collects what one partition serves.
type logReader struct {
	sparse        bool // batches may lack records
	records       []history.Record
	skipped       []skippedRange
	next          batch.Offset
	highWatermark batch.Offset
	err           error // why the read is incomplete
}

// skippedRange is the offsets [start, end), which were served but hold no record of the run.
type skippedRange struct {
	start, end batch.Offset
	after      int   // number of records read before it
	corrupt    error // nil for a control batch
}

// fetchWait is how long a leader may wait for records.
const fetchWait = 50 * time.Millisecond

// fetch gets the next batches of a partition from its leader. It uses no consumer, which would hide
// skipped offsets and stop at a corrupt batch.
func (l *logReader) fetch(ctx context.Context, c *workload.Client, topic rawclient.Topic, partition int32) error {
	p, err := c.Fetch(ctx, rawclient.FetchRequest(0, topic, partition, l.next, fetchWait), workload.FetchBytes)
	if errors.Is(err, kerr.OffsetOutOfRange) {
		return l.skipToLogStart(ctx, c, topic, partition)
	}
	if err != nil {
		return err
	}

	l.highWatermark = batch.Offset(p.HighWatermark)
	return l.add(p.RecordBatches, c.Decompressor())
}

// skipToLogStart continues at the log start offset, if the records before it were deleted.
func (l *logReader) skipToLogStart(ctx context.Context, c *workload.Client, topic rawclient.Topic, partition int32) error {
	const earliest = -2
	leader := workload.Leader(topic.Name, partition)
	resp, err := workload.Send[*kmsg.ListOffsetsResponse](ctx, c, leader, rawclient.ListOffsetsRequest(0, topic, partition, earliest))
	if err != nil {
		return err
	}

	start := batch.Offset(resp.Topics[0].Partitions[0].Offset)
	if start <= l.next {
		c.Forget(leader)
		return fmt.Errorf("offset %d: %w", l.next, kerr.OffsetOutOfRange)
	}
	l.next = start
	l.highWatermark = max(l.highWatermark, start)
	return nil
}

// add decodes the batches of a fetch response. A truncated last batch is fetched again.
func (l *logReader) add(data []byte, decompressor kgo.Decompressor) error {
	for from := l.next; len(data) >= rawclient.BatchHeaderSize; {
		size := int64(int32(binary.BigEndian.Uint32(data[rawclient.FieldBatchLength:]))) + rawclient.FieldLeaderEpoch
		if size < rawclient.BatchHeaderSize || data[rawclient.FieldMagic] != 2 {
			return fmt.Errorf("malformed batch at offset %d", l.next)
		}
		if size > int64(len(data)) {
			break
		}
		l.addBatch(data[:size], from, decompressor)
		data = data[size:]
	}
	return nil
}

// addBatch decodes the records of one batch that are at or after from.
func (l *logReader) addBatch(raw []byte, from batch.Offset, decompressor kgo.Decompressor) {
	start := batch.Offset(binary.BigEndian.Uint64(raw))
	// No record is smaller than a byte, which limits what a corrupt count can skip.
	end := start + 1 + batch.Offset(min(binary.BigEndian.Uint32(raw[rawclient.FieldLastOffsetDelta:]), workload.MaxBatchBytes))
	if end <= from {
		return
	}
	l.next = max(l.next, end)
	if h, _ := batch.ParseHeader(raw); h.IsGapMarker() {
		return // its offset is like any other that has no record
	}
	if raw[rawclient.FieldAttributes+1]&rawclient.AttributeControl != 0 {
		l.skipped = append(l.skipped, skippedRange{max(start, from), end, len(l.records), nil})
		return
	}
	decoded, err := l.decodeBatch(raw, decompressor)
	if err != nil {
		l.skipped = append(l.skipped, skippedRange{max(start, from), end, len(l.records), err})
		return
	}
	valid := 0 // records of this batch so far
	parse := func(payload []byte) (history.Value, error) {
		value, err := workload.ParsePayload(payload)
		if err == nil {
			valid++
		}
		return value, err
	}
	l.records = AppendRecords(l.records, decoded, from, parse, func(offset batch.Offset, err error) {
		l.skipped = append(l.skipped, skippedRange{offset, offset + 1, len(l.records) + valid, err})
	})
}

// decodeBatch decodes one batch, which the broker may have compressed.
func (l *logReader) decodeBatch(raw []byte, decompressor kgo.Decompressor) ([]rawclient.Batch, error) {
	const codecBits = 7
	if codec := raw[rawclient.FieldAttributes+1] & codecBits; codec != 0 {
		sealed := slices.Clone(raw)
		rawclient.Seal(sealed)
		if !slices.Equal(sealed, raw) {
			return nil, errors.New("wrong checksum")
		}
		records, err := decompressor.Decompress(raw[rawclient.BatchHeaderSize:], kgo.CompressionCodecType(codec))
		if err != nil {
			return nil, fmt.Errorf("decompress: %w", err)
		}
		raw = append(sealed[:rawclient.BatchHeaderSize], records...)
		raw[rawclient.FieldAttributes+1] &^= codecBits
		binary.BigEndian.PutUint32(raw[rawclient.FieldBatchLength:], uint32(len(raw)-rawclient.FieldLeaderEpoch))
		rawclient.Seal(raw)
	}
	read := rawclient.ReadBatches
	if l.sparse {
		read = rawclient.ReadSparseBatches
	}
	batches, err := read(raw)
	if err != nil {
		return nil, errors.Unwrap(err) // without the position in raw
	}
	return batches, nil
}

// enter adds the records to h, as one read for each stretch between skipped ranges, so that those
// do not count as gaps.
func (l *logReader) enter(h interface{ Read(history.Read) }) {
	start, first := batch.Offset(0), 0
	for _, s := range l.skipped {
		h.Read(history.Read{Start: start, End: s.start, Records: l.records[first:s.after]})
		start, first = s.end, s.after
	}
	end := l.next
	if l.err == nil {
		end = max(end, l.highWatermark)
	}
	h.Read(history.Read{Start: start, End: end, Records: l.records[first:]})
}

// AppendRecords appends to dst the records of batches that are at or after from. It passes a record
// that parse rejects to corrupt instead.
func AppendRecords(dst []history.Record, batches []rawclient.Batch, from batch.Offset,
	parse func([]byte) (history.Value, error), corrupt func(batch.Offset, error),
) []history.Record {
	for _, b := range batches {
		for i, payload := range b.Records {
			offset := b.Offset(i)
			if offset < from {
				continue
			}
			value, err := parse(payload)
			if err != nil {
				corrupt(offset, err)
				continue
			}
			dst = append(dst, history.Record{Offset: offset, Value: value})
		}
	}
	return dst
}
