package batch

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// Offset is the position of a record in a partition, counted from 0. -1 means "none".
type Offset int64

// ProducerID identifies an idempotent producer. -1 means "none".
type ProducerID int64

// Epoch is a producer epoch, 0 to 32767; -1 means "none". For the leader epoch see Term.
type Epoch int16

// Sequence numbers one producer's records on one partition. It wraps from 2147483647 to 0. -1 means
// "none".
type Sequence int32

// Term is a Raft term as stored in partitionLeaderEpoch. Kafka clients read that field as a signed
// 32-bit leader epoch, so a term must not exceed 2147483647.
type Term uint32

// HeaderSize is the size of the fixed header in bytes; the records follow it.
const HeaderSize = 61

// MaxBaseOffset is the highest valid base offset. It ensures that NextOffset cannot overflow for
// any record count.
const MaxBaseOffset Offset = math.MaxInt64 - math.MaxInt32

// Byte positions of the header fields.
const (
	atBaseOffset      = 0
	atBatchLength     = 8
	atTerm            = 12
	atMagic           = 16
	atCRC             = 17
	atAttributes      = 21
	atLastOffsetDelta = 23
	atBaseTimestamp   = 27
	atMaxTimestamp    = 35
	atProducerID      = 43
	atProducerEpoch   = 51
	atBaseSequence    = 53
	atCount           = 57
)

// lengthOrigin is the position from which batchLength counts: the end of that field.
const lengthOrigin = 12

// The attribute bits of a batch.
const (
	codecMask         = 0x07
	timestampTypeBit  = 1 << 3
	transactionalBit  = 1 << 4
	controlBit        = 1 << 5
	unknownAttributes = ^0x3f // includes bit 6, the delete horizon, which only compaction sets
)

// codecMax is zstd, the highest defined compression codec.
const codecMax = 4

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Header is the decoded fixed header of a record batch. It does not reference the encoded bytes.
// Its fields are untrusted until CheckProduce or CheckStored has passed.
type Header struct {
	BaseOffset Offset
	// Size is the length of the whole batch in bytes, header included: 12 + batchLength.
	Size int
	// Term is partitionLeaderEpoch. The value that a client sends is ignored.
	Term  Term
	Magic int8
	// CRC is the stored CRC-32C of everything from the attributes to the end.
	CRC        uint32
	Attributes int16
	// LastOffsetDelta is the last record's offset (and sequence) minus the first's.
	LastOffsetDelta int32
	// BaseTimestamp and MaxTimestamp are Unix milliseconds, set by the client. With LogAppendTime
	// the leader sets MaxTimestamp.
	BaseTimestamp, MaxTimestamp int64
	ProducerID                  ProducerID
	ProducerEpoch               Epoch
	BaseSequence                Sequence
	// Count is the number of records.
	Count int32
}

// Identity is the producer ID, epoch and sequence range by which a retry of a batch is detected
// (KIP-98).
type Identity struct {
	// ID is -1, as are the other fields, for a batch without a producer ID.
	ID    ProducerID
	Epoch Epoch
	// First and Last are the sequences of the first and last record. Last < First if the sequence
	// wraps within the batch.
	First, Last Sequence
}

// ParseHeader decodes the first HeaderSize bytes of b without validating them. It reports false if
// b is too short.
func ParseHeader(b []byte) (Header, bool) {
	if len(b) < HeaderSize {
		return Header{}, false
	}
	return decodeHeader((*[HeaderSize]byte)(b)), true
}

func decodeHeader(b *[HeaderSize]byte) Header {
	return Header{
		BaseOffset:      Offset(binary.BigEndian.Uint64(b[atBaseOffset:])),
		Size:            lengthOrigin + int(int32(binary.BigEndian.Uint32(b[atBatchLength:]))),
		Term:            Term(binary.BigEndian.Uint32(b[atTerm:])),
		Magic:           int8(b[atMagic]),
		CRC:             binary.BigEndian.Uint32(b[atCRC:]),
		Attributes:      int16(binary.BigEndian.Uint16(b[atAttributes:])),
		LastOffsetDelta: int32(binary.BigEndian.Uint32(b[atLastOffsetDelta:])),
		BaseTimestamp:   int64(binary.BigEndian.Uint64(b[atBaseTimestamp:])),
		MaxTimestamp:    int64(binary.BigEndian.Uint64(b[atMaxTimestamp:])),
		ProducerID:      ProducerID(binary.BigEndian.Uint64(b[atProducerID:])),
		ProducerEpoch:   Epoch(binary.BigEndian.Uint16(b[atProducerEpoch:])),
		BaseSequence:    Sequence(binary.BigEndian.Uint32(b[atBaseSequence:])),
		Count:           int32(binary.BigEndian.Uint32(b[atCount:])),
	}
}

// LastOffset returns the offset of the last record. It uses the delta rather than the count,
// because a compacted batch may have fewer records than offsets.
func (h Header) LastOffset() Offset { return h.BaseOffset + Offset(h.LastOffsetDelta) }

// NextOffset returns the offset after the batch.
func (h Header) NextOffset() Offset { return h.LastOffset() + 1 }

// Codec returns the compression codec: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd; 5 to 7 are
// undefined.
func (h Header) Codec() int8 { return int8(h.Attributes & codecMask) }

// AppendTime returns the log append time in Unix milliseconds, or 0 if the batch has CreateTime.
func (h Header) AppendTime() int64 {
	if h.Attributes&timestampTypeBit == 0 {
		return 0
	}
	return max(h.MaxTimestamp, 0)
}

// Identity returns the batch's identity. The header must have passed CheckProduce or CheckStored.
// A marker has no sequence, and so has the identity of a batch without a producer ID.
func (h Header) Identity() Identity {
	if h.ProducerID < 0 || h.Control() {
		return Identity{ID: -1, Epoch: -1, First: -1, Last: -1}
	}
	return Identity{
		ID:    h.ProducerID,
		Epoch: h.ProducerEpoch,
		First: h.BaseSequence,
		Last:  AddSequence(h.BaseSequence, h.LastOffsetDelta),
	}
}

// AddSequence returns s + n modulo 2^31. Both must be >= 0.
func AddSequence(s Sequence, n int32) Sequence {
	return Sequence((uint32(s) + uint32(n)) & math.MaxInt32)
}

// Precedes reports whether s comes before other by less than half of the sequence space, which wraps
// at 2^31.
func (s Sequence) Precedes(other Sequence) bool {
	distance := (uint32(other) - uint32(s)) & math.MaxInt32
	return distance != 0 && distance < 1<<30
}

// GapAdvice ends the message of a retriable error for a batch that was not stored because earlier
// sequences are missing. Package producer recognizes it, so the text must not change.
const GapAdvice = "retry the earlier batches first"

// SetOffsetAndTerm writes the base offset and the leader's term into the header at the start of b.
// The CRC covers neither field and stays valid. It panics unless b holds a header, 0 <= base <=
// MaxBaseOffset, and term fits a signed 32-bit leader epoch.
func SetOffsetAndTerm(b []byte, base Offset, term Term) {
	if len(b) < HeaderSize || base < 0 || base > MaxBaseOffset || term > math.MaxInt32 {
		invariant.Bug("set offset and term on a batch of %d bytes: offset %d, term %d", len(b), base, term)
	}
	binary.BigEndian.PutUint64(b[atBaseOffset:], uint64(base))
	binary.BigEndian.PutUint32(b[atTerm:], uint32(term))
}

// SetMaxTimestamp overwrites maxTimestamp in b, recomputes the CRC and returns the new header. b
// must be exactly one batch that has passed CheckProduce.
func SetMaxTimestamp(b []byte, milliseconds int64) Header {
	binary.BigEndian.PutUint64(b[atMaxTimestamp:], uint64(milliseconds))
	binary.BigEndian.PutUint32(b[atCRC:], crc32.Checksum(b[atAttributes:], castagnoli))
	return decodeHeader((*[HeaderSize]byte)(b))
}

// ClearEpoch sets the producer epoch in b to -1 and recomputes the CRC. b must be exactly one batch
// whose CRC has been verified.
func ClearEpoch(b []byte) {
	binary.BigEndian.PutUint16(b[atProducerEpoch:], 0xffff)
	binary.BigEndian.PutUint32(b[atCRC:], crc32.Checksum(b[atAttributes:], castagnoli))
}

// ClearProducer makes b a batch without a producer ID and recomputes the CRC. b must be exactly one
// batch whose CRC has been verified, and must not be transactional.
func ClearProducer(b []byte) {
	for i := atProducerID; i < atCount; i++ { // ID, epoch and sequence become -1
		b[i] = 0xff
	}
	binary.BigEndian.PutUint32(b[atCRC:], crc32.Checksum(b[atAttributes:], castagnoli))
}

// SetAppendTime is like SetMaxTimestamp, and also sets the timestamp type to LogAppendTime.
// Consumers then give every record that time, so the records stay as they are.
func SetAppendTime(b []byte, milliseconds int64) Header {
	b[atAttributes+1] |= timestampTypeBit
	return SetMaxTimestamp(b, milliseconds)
}

// SetCodec sets the codec, length and CRC in b and returns the new header. b must be the header of
// a batch that has passed CheckProduce, followed by exactly its records in that codec.
func SetCodec(b []byte, codec int8) Header {
	invariant.Check(codec >= 0 && codec <= codecMax, "set codec %d", codec)
	b[atAttributes+1] = b[atAttributes+1]&^codecMask | byte(codec)
	binary.BigEndian.PutUint32(b[atBatchLength:], uint32(len(b)-lengthOrigin))
	binary.BigEndian.PutUint32(b[atCRC:], crc32.Checksum(b[atAttributes:], castagnoli))
	return decodeHeader((*[HeaderSize]byte)(b))
}

// PutHeader writes and returns the header of a batch that the broker builds itself. The header is
// followed in b by count >= 1 uncompressed records that share one timestamp. The batch has no
// producer ID.
func PutHeader(b []byte, count int32, milliseconds int64) Header {
	invariant.Check(len(b) > HeaderSize && count >= 1, "put header for %d records in %d bytes", count, len(b))
	clear(b[:HeaderSize])
	binary.BigEndian.PutUint32(b[atBatchLength:], uint32(len(b)-lengthOrigin))
	b[atMagic] = 2
	binary.BigEndian.PutUint32(b[atLastOffsetDelta:], uint32(count-1))
	binary.BigEndian.PutUint64(b[atBaseTimestamp:], uint64(milliseconds))
	for i := range b[atProducerID:atCount] { // ID, epoch and sequence are -1
		b[atProducerID+i] = 0xff
	}
	binary.BigEndian.PutUint32(b[atCount:], uint32(count))
	return SetMaxTimestamp(b, milliseconds)
}

// SetLastOffset moves the end of the stored batch b, which leaves an offset gap behind its last
// record, and updates the CRC. last must be at least that record's offset, and less than 2^31 above
// the base.
func SetLastOffset(b []byte, last Offset) Header {
	h := decodeHeader((*[HeaderSize]byte)(b))
	binary.BigEndian.PutUint32(b[atLastOffsetDelta:], uint32(last-h.BaseOffset))
	return SetMaxTimestamp(b, h.MaxTimestamp)
}
