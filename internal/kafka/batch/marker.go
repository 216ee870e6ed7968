package batch

import (
	"encoding/binary"
	"math"
)

// Transactional reports whether the batch belongs to a transaction, as its records or its marker.
func (h Header) Transactional() bool { return h.Attributes&transactionalBit != 0 }

// Control reports whether the batch is a transaction marker, whose record is not for applications.
func (h Header) Control() bool { return h.Attributes&controlBit != 0 }

// markerRecord is Kafka's control record: its length, attributes, timestamp delta and offset delta;
// a key of 4 bytes with a version and the type; a value of 6 bytes with a version and the
// coordinator epoch; and no headers. The lengths are zigzag varints.
var markerRecord = [...]byte{32, 0, 0, 0, 8, 0, 0, 0, 0, 12, 0, 0, 0, 0, 0, 0, 0}

// Byte positions in a marker.
const (
	atMarkerType       = HeaderSize + 8 // the low byte: 0 abort, 1 commit
	atCoordinatorEpoch = HeaderSize + 12
)

// MarkerSize is the size of a transaction marker in bytes.
const MarkerSize = HeaderSize + len(markerRecord)

// NewMarker returns the control batch that commits or aborts a producer's transaction.
func NewMarker(id ProducerID, epoch Epoch, commit bool, coordinatorEpoch Term, milliseconds int64) ([]byte, Header) {
	b := append(make([]byte, HeaderSize, MarkerSize), markerRecord[:]...)
	PutHeader(b, 1, milliseconds)
	b[atAttributes+1] = transactionalBit | controlBit
	binary.BigEndian.PutUint64(b[atProducerID:], uint64(id))
	binary.BigEndian.PutUint16(b[atProducerEpoch:], uint16(epoch))
	if commit {
		b[atMarkerType] = 1
	}
	binary.BigEndian.PutUint32(b[atCoordinatorEpoch:], uint32(coordinatorEpoch))
	return b, SetMaxTimestamp(b, milliseconds)
}

// gapProducerID is never issued to a producer.
const gapProducerID = math.MaxInt64

// NoTerm is the leader epoch -1.
const NoTerm Term = math.MaxUint32

// NewGapMarker returns a control batch that only moves a consumer past the end of an offset gap. It
// is never stored, commits for no real producer and has no timestamp. A batch without records would
// not do: some clients fail on those, and others do not move their position.
//
// term is that of the stored batch that covers the offset, or NoTerm if there is none.
func NewGapMarker(offset Offset, term Term) []byte {
	b, _ := NewMarker(gapProducerID, 0, true, 0, -1)
	binary.BigEndian.PutUint64(b[atBaseOffset:], uint64(offset))
	binary.BigEndian.PutUint32(b[atTerm:], uint32(term))
	return b
}

// IsGapMarker reports whether the batch is from NewGapMarker.
func (h Header) IsGapMarker() bool { return h.Control() && h.ProducerID == gapProducerID }

// Commits reports whether the control batch at the start of b commits its transaction, rather than
// aborts it. b must have the whole batch.
func Commits(b []byte) bool { return b[atMarkerType] == 1 }
