package batch

import (
	"bytes"
	"encoding/binary"
	"math"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// This file has mirrored batches, which keep the offsets that they have in another cluster.

// SpanMax is the most offsets that one batch can cover.
const SpanMax = math.MaxInt32

// deleteHorizonBit means that Kafka's cleaner has replaced the base timestamp. The records'
// timestamps are relative to the new one, so they stay right without the bit.
const deleteHorizonBit = 1 << 6

// CheckFetched verifies the format and the CRC of the batch at the start of b, which another cluster
// has returned; more bytes may follow it. FaultShort and FaultLengthBeyondEnd can also mean that the
// response ends within the batch.
func CheckFetched(b []byte) (Header, Fault) { return checkFraming(b) }

// MakeMirrored removes everything that ties the batch b to a producer, a transaction or a cleaner
// of its cluster, and extends it to the offset last. b must be exactly one batch with records that
// has passed CheckFetched. last must be at least its last offset, and it must then cover at most
// SpanMax.
func MakeMirrored(b []byte, last Offset) Header {
	h := decodeHeader((*[HeaderSize]byte)(b))
	if last < h.LastOffset() || last-h.BaseOffset >= SpanMax {
		invariant.Bug("extend the batch of offsets %d to %d up to %d", h.BaseOffset, h.LastOffset(), last)
	}

	b[atAttributes+1] &^= transactionalBit | deleteHorizonBit
	for i := atProducerID; i < atCount; i++ { // ID, epoch and sequence become -1
		b[i] = 0xff
	}
	return SetLastOffset(b, last)
}

// NewFiller returns a batch that takes up the offsets from first to last, at most SpanMax of them,
// and has no record for applications. It is a commit marker without a producer or a timestamp.
func NewFiller(first, last Offset) []byte {
	if first < 0 || last < first || last-first >= SpanMax {
		invariant.Bug("fill the offsets %d to %d", first, last)
	}

	b, _ := NewMarker(-1, -1, true, 0, -1)
	binary.BigEndian.PutUint64(b[atBaseOffset:], uint64(first))
	SetLastOffset(b, last)
	return b
}

// CheckMirrored is CheckProduce for a batch from MakeMirrored or NewFiller. Unlike a producer's
// batch, it has a base offset, and may have offset gaps and a log append time.
func CheckMirrored(records []byte) (Header, Fault) {
	if len(records) == 0 {
		return Header{}, FaultEmpty
	}

	h, fault := checkFraming(records)
	switch {
	case fault != FaultNone:
	case h.Size != len(records):
		fault = FaultTrailing
	case h.BaseOffset < 0 || h.BaseOffset > MaxBaseOffset || h.LastOffsetDelta == SpanMax:
		fault = FaultMirroredOffsets
	case !h.validCount() && !h.HasGaps():
		fault = FaultCount
	case h.Control():
		if !bytes.Equal(records[atCRC:], NewFiller(h.BaseOffset, h.LastOffset())[atCRC:]) {
			fault = FaultControl
		}
	case h.Attributes&unknownAttributes != 0:
		fault = FaultAttributes
	case h.Codec() > codecMax:
		fault = FaultCodec
	case h.ProducerID != -1 || h.ProducerEpoch != -1 || h.Transactional():
		fault = FaultMirroredProducer
	}
	return h, fault
}
