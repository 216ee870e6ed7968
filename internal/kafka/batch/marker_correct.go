package batch

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
)

// CorrectMarker returns the transaction marker that the first MarkerSize bytes of stored hold, if
// at most one byte of its CRC and of what the CRC covers is wrong. The bytes before the CRC are
// ignored, so the result has no offset and no term.
//
// The CRC decides, and not the stored outcome, which may be the wrong byte.
func CorrectMarker(stored []byte) (marker []byte, h Header, ok bool) {
	if len(stored) < MarkerSize {
		return nil, Header{}, false
	}
	candidate := bytes.Clone(stored[:MarkerSize])

	for at := atCRC; at < MarkerSize; at++ {
		for value := range 256 {
			candidate[at] = byte(value)
			if marker, h, ok = parseMarker(candidate); ok {
				return marker, h, true
			}
		}
		candidate[at] = stored[at]
	}
	return nil, Header{}, false
}

// parseMarker returns the marker that equals b from its CRC on, if there is one.
func parseMarker(b []byte) (marker []byte, h Header, ok bool) {
	stored := decodeHeader((*[HeaderSize]byte)(b))
	if stored.CRC != crc32.Checksum(b[atAttributes:], castagnoli) {
		return nil, Header{}, false
	}

	coordinatorEpoch := Term(binary.BigEndian.Uint32(b[atCoordinatorEpoch:]))
	marker, h = NewMarker(stored.ProducerID, stored.ProducerEpoch, Commits(b), coordinatorEpoch, stored.BaseTimestamp)
	if stored.AppendTime() > 0 {
		h = SetAppendTime(marker, stored.AppendTime())
	}
	return marker, h, bytes.Equal(marker[atCRC:], b[atCRC:])
}
