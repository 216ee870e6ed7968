package batch

import (
	"encoding/binary"

	"github.com/oncemq/oncemq/internal/base/invariant"
)

// HasGaps reports whether the batch has records, but fewer than offsets, because compaction or
// idempotency keys have removed some.
func (h Header) HasGaps() bool { return h.Count >= 1 && h.Count <= h.LastOffsetDelta }

// CheckCompacted is like CheckStored, and also accepts a batch with offset gaps.
func CheckCompacted(b []byte) (Header, error) { return checkLogged(b, true) }

// Survivors describes the records that are left in a batch.
type Survivors struct {
	Count int32
	Last  Offset // the batch's new last offset, at least that of its last record
	// MaxTimestamp is the largest timestamp in Unix milliseconds.
	MaxTimestamp int64
}

// SetSurvivors updates the length, count, last offset delta, max timestamp and CRC in b, and
// returns the new header. b must be the header of a valid batch, followed by exactly its remaining
// records in its codec. A log append time is kept.
func SetSurvivors(b []byte, s Survivors) Header {
	h := decodeHeader((*[HeaderSize]byte)(b))
	if s.Count < 1 || s.Last < h.BaseOffset+Offset(s.Count-1) || s.Last > h.LastOffset() {
		invariant.Bug("leave %d records up to offset %d in the batch of offsets %d to %d", s.Count, s.Last, h.BaseOffset, h.LastOffset())
	}
	binary.BigEndian.PutUint32(b[atBatchLength:], uint32(len(b)-lengthOrigin))
	binary.BigEndian.PutUint32(b[atLastOffsetDelta:], uint32(s.Last-h.BaseOffset))
	binary.BigEndian.PutUint32(b[atCount:], uint32(s.Count))
	if h.Attributes&timestampTypeBit != 0 {
		s.MaxTimestamp = h.MaxTimestamp
	}
	return SetMaxTimestamp(b, s.MaxTimestamp)
}
