package batch

import "encoding/binary"

// SetLastOffset moves the end of the stored batch b, which leaves a gap behind its last record, and
// updates the CRC. last must be at least that record's offset, and less than 2^31 above the base.
func SetLastOffset(b []byte, last Offset) Header {
	h := parseHeader((*[HeaderSize]byte)(b))
	binary.BigEndian.PutUint32(b[atLastOffsetDelta:], uint32(last-h.BaseOffset))
	return SetMaxTimestamp(b, h.MaxTimestamp)
}
