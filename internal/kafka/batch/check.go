package batch

import (
	"fmt"
	"hash/crc32"
)

// FaultClass groups faults by the error code that the client gets.
type FaultClass uint8

// The fault classes, each with its Kafka error code.
const (
	// ClassNone: no fault.
	ClassNone FaultClass = iota
	// ClassCorrupt: the batch was corrupted in transit; a retry may succeed (CORRUPT_MESSAGE, 2).
	ClassCorrupt
	// ClassInvalid: the batch is invalid; a retry cannot succeed (INVALID_RECORD, 87).
	ClassInvalid
	// ClassTransactional: the batch needs a transactional ID
	// (TRANSACTIONAL_ID_AUTHORIZATION_FAILED, 53).
	ClassTransactional
	// ClassTimestamp: the batch claims LogAppendTime, which only a broker may set
	// (INVALID_TIMESTAMP, 32).
	ClassTimestamp
)

// Fault is the reason why a batch fails validation, before deduplication. Its text is sent to the
// client.
type Fault uint8

// The faults, in the order in which they are checked. Only the first is reported.
const (
	// FaultNone: the batch is well-formed.
	FaultNone Fault = iota
	// FaultEmpty: the records field is null or empty.
	FaultEmpty
	// FaultMagic: the format is not v2. Older formats have the magic byte at the same position, so
	// it is checked first.
	FaultMagic
	// FaultShort: the input is shorter than a batch header.
	FaultShort
	// FaultLengthBelowHeader: batchLength is below 49.
	FaultLengthBelowHeader
	// FaultLengthBeyondEnd: batchLength exceeds the input.
	FaultLengthBeyondEnd
	// FaultCRC: the CRC does not match.
	FaultCRC
	// FaultTrailing: bytes follow the batch. KIP-98 allows one batch per partition and request.
	FaultTrailing
	// FaultBaseOffset: a client's batch has a base offset other than 0.
	FaultBaseOffset
	// FaultCount: the record count is below 1, or not lastOffsetDelta + 1.
	FaultCount
	// FaultControl: a control batch, which only brokers write.
	FaultControl
	// FaultAttributes: a reserved attribute bit is set.
	FaultAttributes
	// FaultCodec: the compression codec is unknown.
	FaultCodec
	// FaultProducer: producer ID, epoch and base sequence are not all >= 0, and ID and epoch are
	// not both -1.
	FaultProducer
	// FaultTransactional: the batch is transactional. If its request has a transactional ID,
	// Header.CheckTransactional continues the validation.
	FaultTransactional
	// FaultNoProducer: a transactional batch has no producer ID.
	FaultNoProducer
	// FaultTimestampType: the client set the LogAppendTime bit.
	FaultTimestampType
	// FaultMirroredOffsets: the offsets of a mirrored batch are negative or too high.
	FaultMirroredOffsets
	// FaultMirroredProducer: a mirrored batch has a producer or is transactional.
	FaultMirroredProducer
)

var faults = [...]struct {
	class FaultClass
	text  string
}{
	FaultNone:  {ClassNone, "no fault"},
	FaultEmpty: {ClassInvalid, "records are null or empty: send one record batch per partition"},
	FaultMagic: {ClassInvalid, "magic is not 2: only record batches of format v2 are accepted (Kafka 0.11 and later)"},

	FaultShort:             {ClassCorrupt, "batch is truncated: shorter than the 61-byte header"},
	FaultLengthBelowHeader: {ClassCorrupt, "batchLength is below 49, the length of an empty batch"},
	FaultLengthBeyondEnd:   {ClassCorrupt, "batch is truncated: batchLength exceeds the size of the records field"},
	FaultCRC:               {ClassCorrupt, "crc mismatch: the batch is corrupt"},

	FaultTrailing:   {ClassInvalid, "bytes follow the end of the batch: send exactly one record batch per partition"},
	FaultBaseOffset: {ClassInvalid, "baseOffset is not 0: the broker assigns offsets"},
	FaultCount:      {ClassInvalid, "recordCount is below 1 or differs from lastOffsetDelta + 1"},
	FaultControl:    {ClassInvalid, "attributes has the control bit (5): only a broker writes control batches"},
	FaultAttributes: {ClassInvalid, "attributes has a reserved bit (6 or higher) set"},
	FaultCodec:      {ClassInvalid, "attributes has an unknown compression codec: must be at most 4 (zstd)"},
	FaultProducer:   {ClassInvalid, "producerId, producerEpoch and baseSequence must be all at least 0, or producerId -1"},

	FaultTransactional: {ClassTransactional, "attributes has the transactional bit (4): the request needs a transactional ID"},
	FaultNoProducer:    {ClassInvalid, "producerId is -1: a transactional batch needs a producer ID"},
	FaultTimestampType: {ClassTimestamp, "attributes has the timestamp type bit (3): only a broker sets log append time"},

	FaultMirroredOffsets:  {ClassInvalid, "baseOffset or lastOffsetDelta of a mirrored batch is out of range"},
	FaultMirroredProducer: {ClassInvalid, "a mirrored batch has a producer or is transactional: the client ID oncemq-mirror is reserved"},
}

// Class returns the fault's class, which determines the error code.
func (f Fault) Class() FaultClass { return faults[f].class }

// String names the invalid field and the problem.
func (f Fault) String() string { return faults[f].text }

// CheckProduce validates the records field of one partition in a produce request, which must hold
// exactly one well-formed batch. It reads the bytes once, for the CRC, and does not retain them or
// decode individual records. The header is returned even with a fault, and is zero if the input is
// too short for one.
func CheckProduce(records []byte) (Header, Fault) {
	if len(records) == 0 {
		return Header{}, FaultEmpty
	}

	// The CRC comes before the fields that it covers, so their corruption gets a retriable error.
	h, fault := checkFraming(records)
	if fault == FaultNone {
		fault = h.checkProduced(len(records))
	}
	return h, fault
}

// CheckTransactional completes the validation of a batch for which CheckProduce has returned
// FaultTransactional.
func (h Header) CheckTransactional() Fault {
	switch {
	case h.ProducerID < 0:
		return FaultNoProducer
	case h.Attributes&timestampTypeBit != 0:
		return FaultTimestampType
	}
	return FaultNone
}

// CheckStored validates the batch at the start of b as read from the log; more bytes may follow it.
// It reads the batch once, for the CRC. The log checks that offset and term fit the adjacent
// entries.
func CheckStored(b []byte) (Header, error) { return checkLogged(b, false) }

// checkLogged validates a batch from the log. With compacted it may have fewer records than
// offsets.
func checkLogged(b []byte, compacted bool) (Header, error) {
	h, fault := checkFraming(b)
	switch {
	case fault != FaultNone:
	case !h.validCount() && (!compacted || !h.HasGaps()):
		fault = FaultCount
	case !h.validProducer():
		fault = FaultProducer
	case h.BaseOffset < 0 || h.BaseOffset > MaxBaseOffset:
		return h, fmt.Errorf("check stored batch of %d bytes: base offset %d is out of range", h.Size, h.BaseOffset)
	}

	if fault != FaultNone {
		return h, fmt.Errorf("check stored batch at offset %d: %s", h.BaseOffset, fault)
	}
	return h, nil
}

// checkFraming verifies that b starts with a whole batch of format v2, whose CRC matches.
func checkFraming(b []byte) (Header, Fault) {
	h, ok := ParseHeader(b)
	switch {
	case len(b) > atMagic && b[atMagic] != 2:
		return h, FaultMagic
	case !ok:
		return h, FaultShort
	case h.Size < HeaderSize: // includes sizes above 2^31 that overflowed a 32-bit int
		return h, FaultLengthBelowHeader
	case h.Size > len(b):
		return h, FaultLengthBeyondEnd
	case crc32.Checksum(b[atAttributes:h.Size], castagnoli) != h.CRC:
		return h, FaultCRC
	}
	return h, FaultNone
}

// checkProduced validates the fields that a client sets. size is the number of bytes it sent.
func (h Header) checkProduced(size int) Fault {
	switch {
	case h.Size != size:
		return FaultTrailing
	case h.BaseOffset != 0: // so NextOffset cannot overflow
		return FaultBaseOffset
	case !h.validCount():
		return FaultCount
	case h.Attributes&controlBit != 0:
		return FaultControl
	case h.Attributes&unknownAttributes != 0:
		return FaultAttributes
	case h.Codec() > codecMax:
		return FaultCodec
	case !h.validProducer():
		return FaultProducer
	case h.Attributes&transactionalBit != 0:
		return FaultTransactional
	case h.Attributes&timestampTypeBit != 0:
		return FaultTimestampType
	}
	return FaultNone
}

// validCount reports whether the batch has records, and one for each of its offsets. It adds in 64
// bits so that a delta of 2147483647 cannot overflow.
func (h Header) validCount() bool {
	return h.Count >= 1 && int64(h.Count) == int64(h.LastOffsetDelta)+1
}

// validProducer reports whether the batch has either no producer, or a producer ID with an epoch
// and a sequence.
func (h Header) validProducer() bool {
	// The sequence is ignored without a producer ID: the Java client and librdkafka send -1,
	// franz-go and sarama send 0.
	if h.ProducerID == -1 {
		return h.ProducerEpoch == -1
	}

	// A transaction marker has no sequence.
	return h.ProducerID >= 0 && h.ProducerEpoch >= 0 && (h.BaseSequence >= 0 || h.Control())
}
