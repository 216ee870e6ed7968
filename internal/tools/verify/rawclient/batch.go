package rawclient

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Byte offsets of the fields of a v2 record batch. The checksum covers everything from
// FieldAttributes on.
const (
	FieldBaseOffset      = 0  // 8 bytes
	FieldBatchLength     = 8  // 4, bytes after this field
	FieldLeaderEpoch     = 12 // 4
	FieldMagic           = 16 // 1
	FieldCRC             = 17 // 4
	FieldAttributes      = 21 // 2
	FieldLastOffsetDelta = 23 // 4
	FieldBaseTimestamp   = 27 // 8
	FieldMaxTimestamp    = 35 // 8
	FieldProducerID      = 43 // 8
	FieldProducerEpoch   = 51 // 2
	FieldBaseSequence    = 53 // 4
	FieldCount           = 57 // 4
	BatchHeaderSize      = 61
)

// Bits of FieldAttributes.
const (
	AttributeLogAppendTime = 1 << 3
	AttributeTransactional = 1 << 4
	AttributeControl       = 1 << 5
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Batch is a record batch to encode, or a decoded one. Records holds only the values: encoded
// records have no headers, and a null key unless Keys has one.
type Batch struct {
	BaseOffset batch.Offset     // 0 in a batch that a client sends
	Term       int32            // partitionLeaderEpoch: -1 in a batch that a client sends
	ProducerID batch.ProducerID // with Epoch and Sequence; all -1 for a batch without idempotence
	Epoch      batch.Epoch
	Sequence   batch.Sequence
	Timestamp  int64    // ms, of every record
	Times      []int64  // ms, per record, overrides Timestamp; not decoded
	Keys       [][]byte // of the first records; not decoded
	Records    [][]byte
	// Deltas has the offset delta of each record, and then the batch's last one. Only
	// ReadSparseBatches sets it, and Bytes ignores it.
	Deltas []int32
	Raw    []byte // the bytes as read; ignored by Bytes
}

// Plain returns a non-idempotent batch.
func Plain(records ...[]byte) Batch {
	return Batch{Term: -1, ProducerID: -1, Epoch: -1, Sequence: -1, Records: records}
}

// Idempotent returns an idempotent batch whose first record has the given sequence number.
func Idempotent(id batch.ProducerID, epoch batch.Epoch, sequence batch.Sequence, records ...[]byte) Batch {
	return Batch{Term: -1, ProducerID: id, Epoch: epoch, Sequence: sequence, Records: records}
}

// NextOffset returns the offset after the batch.
func (b Batch) NextOffset() batch.Offset {
	if b.Deltas != nil {
		return b.BaseOffset + batch.Offset(b.Deltas[len(b.Records)]) + 1
	}
	return b.BaseOffset + batch.Offset(len(b.Records))
}

// Offset returns the offset of Records[i].
func (b Batch) Offset(i int) batch.Offset {
	if b.Deltas != nil {
		i = int(b.Deltas[i])
	}
	return b.BaseOffset + batch.Offset(i)
}

// Bytes encodes the batch with a valid length and checksum.
func (b Batch) Bytes() []byte {
	times := b.Times
	if times == nil {
		times = slices.Repeat([]int64{b.Timestamp}, max(len(b.Records), 1))
	}
	raw := make([]byte, BatchHeaderSize)
	binary.BigEndian.PutUint64(raw[FieldBaseOffset:], uint64(b.BaseOffset))
	binary.BigEndian.PutUint32(raw[FieldLeaderEpoch:], uint32(b.Term))
	raw[FieldMagic] = 2
	binary.BigEndian.PutUint32(raw[FieldLastOffsetDelta:], uint32(len(b.Records)-1))
	binary.BigEndian.PutUint64(raw[FieldBaseTimestamp:], uint64(times[0]))
	binary.BigEndian.PutUint64(raw[FieldMaxTimestamp:], uint64(slices.Max(times)))
	binary.BigEndian.PutUint64(raw[FieldProducerID:], uint64(b.ProducerID))
	binary.BigEndian.PutUint16(raw[FieldProducerEpoch:], uint16(b.Epoch))
	binary.BigEndian.PutUint32(raw[FieldBaseSequence:], uint32(b.Sequence))
	binary.BigEndian.PutUint32(raw[FieldCount:], uint32(len(b.Records)))
	var record []byte
	for i, value := range b.Records {
		record = append(record[:0], 0)                          // attributes
		record = binary.AppendVarint(record, times[i]-times[0]) // timestamp delta
		record = binary.AppendVarint(record, int64(i))          // offset delta
		if i < len(b.Keys) && b.Keys[i] != nil {
			record = append(binary.AppendVarint(record, int64(len(b.Keys[i]))), b.Keys[i]...)
		} else {
			record = binary.AppendVarint(record, -1)
		}
		record = binary.AppendVarint(record, int64(len(value)))
		record = append(record, value...)
		record = binary.AppendVarint(record, 0) // no headers
		raw = binary.AppendVarint(raw, int64(len(record)))
		raw = append(raw, record...)
	}
	binary.BigEndian.PutUint32(raw[FieldBatchLength:], uint32(len(raw)-FieldLeaderEpoch))
	Seal(raw)
	return raw
}

// Seal recomputes the checksum of a modified batch. It covers all of raw and leaves the length
// field as it is, even if that is wrong.
func Seal(raw []byte) {
	binary.BigEndian.PutUint32(raw[FieldCRC:], crc32.Checksum(raw[FieldAttributes:], castagnoli))
}

// ReadBatches decodes the batches of a fetch response. It ignores a truncated last batch, which the
// protocol allows. The result borrows from records. A malformed or compressed batch is an error
// that gives its position.
func ReadBatches(records []byte) ([]Batch, error) { return decodeBatches(records, false) }

// ReadSparseBatches is ReadBatches for a topic whose batches may lack some of their records.
func ReadSparseBatches(records []byte) ([]Batch, error) { return decodeBatches(records, true) }

func decodeBatches(records []byte, sparse bool) ([]Batch, error) {
	var batches []Batch
	for at := 0; ; {
		rest := records[at:]
		if len(rest) < BatchHeaderSize {
			return batches, nil
		}
		size := int64(int32(binary.BigEndian.Uint32(rest[FieldBatchLength:]))) + FieldLeaderEpoch
		if size < BatchHeaderSize {
			return batches, fmt.Errorf("read batch at byte %d: length %d", at, size)
		}
		if size > int64(len(rest)) {
			return batches, nil
		}
		b, err := readBatch(rest[:size], sparse)
		if err != nil {
			return batches, fmt.Errorf("read batch at byte %d: %w", at, err)
		}
		batches = append(batches, b)
		at += int(size)
	}
}

func readBatch(raw []byte, sparse bool) (Batch, error) {
	b := Batch{
		BaseOffset: batch.Offset(binary.BigEndian.Uint64(raw[FieldBaseOffset:])),
		Term:       int32(binary.BigEndian.Uint32(raw[FieldLeaderEpoch:])),
		ProducerID: batch.ProducerID(binary.BigEndian.Uint64(raw[FieldProducerID:])),
		Epoch:      batch.Epoch(binary.BigEndian.Uint16(raw[FieldProducerEpoch:])),
		Sequence:   batch.Sequence(binary.BigEndian.Uint32(raw[FieldBaseSequence:])),
		Timestamp:  int64(binary.BigEndian.Uint64(raw[FieldBaseTimestamp:])),
		Raw:        raw,
	}
	count := int32(binary.BigEndian.Uint32(raw[FieldCount:]))
	delta := int32(binary.BigEndian.Uint32(raw[FieldLastOffsetDelta:]))
	switch {
	case raw[FieldMagic] != 2:
		return b, fmt.Errorf("magic %d", raw[FieldMagic])
	case binary.BigEndian.Uint32(raw[FieldCRC:]) != crc32.Checksum(raw[FieldAttributes:], castagnoli):
		return b, fmt.Errorf("offset %d: wrong checksum", b.BaseOffset)
	case raw[FieldAttributes+1]&7 != 0:
		return b, fmt.Errorf("offset %d: compressed", b.BaseOffset)
	case count < 1 || delta < count-1 || delta > count-1 && !sparse:
		return b, fmt.Errorf("offset %d: %d records with a last offset delta of %d", b.BaseOffset, count, delta)
	}
	rest := raw[BatchHeaderSize:]
	previous := int64(-1)
	for i := range int64(count) { // limited by the input: a record takes at least one byte
		value, at, tail, err := readRecord(rest)
		// The records behind this one need offsets too, which leaves a full batch no choice.
		if err == nil && (at <= previous || at > int64(delta)-(int64(count)-1-i)) {
			err = errRecord
		}
		if err != nil {
			return b, fmt.Errorf("offset %d record %d: %w", b.BaseOffset, i, err)
		}
		b.Records = append(b.Records, value)
		rest, previous = tail, at
		if sparse {
			b.Deltas = append(b.Deltas, int32(at))
		}
	}
	if sparse {
		b.Deltas = append(b.Deltas, delta)
	}
	if len(rest) != 0 {
		return b, fmt.Errorf("offset %d: %d bytes follow the last record", b.BaseOffset, len(rest))
	}
	return b, nil
}

var errRecord = errors.New("malformed record")

// readRecord returns the value and offset delta of the first record in b, and the bytes after it.
func readRecord(b []byte) (value []byte, delta int64, rest []byte, err error) {
	body, rest, ok := cutBytes(b)
	if !ok || len(body) < 1 {
		return nil, 0, nil, errRecord
	}
	_, body, timeOK := cutVarint(body[1:])
	delta, body, deltaOK := cutVarint(body)
	if !timeOK || !deltaOK {
		return nil, 0, nil, errRecord
	}
	_, body, keyOK := cutBytes(body)
	value, body, valueOK := cutBytes(body)
	headers, _, headersOK := cutVarint(body)
	if !keyOK || !valueOK || !headersOK || headers < 0 {
		return nil, 0, nil, errRecord
	}
	return value, delta, rest, nil
}

func cutVarint(b []byte) (v int64, rest []byte, ok bool) {
	v, n := binary.Varint(b)
	if n <= 0 {
		return 0, nil, false
	}
	return v, b[n:], true
}

// cutBytes reads a length-prefixed byte string. A length of -1 is null.
func cutBytes(b []byte) (v, rest []byte, ok bool) {
	n, b, ok := cutVarint(b)
	if !ok || n < -1 || n > int64(len(b)) {
		return nil, nil, false
	}
	if n == -1 {
		return nil, b, true
	}
	return b[:n], b[n:], true
}
