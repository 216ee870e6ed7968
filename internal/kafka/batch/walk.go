package batch

import (
	"encoding/binary"
	"hash/crc32"
)

// A fetch can have thousands of batches with one record each. These functions read only the fields
// that they need, because decoding each Header would take most of its time.

// StartsWith reports whether b starts with a whole batch that has the given offset and term. It returns
// the batch's size in bytes and the offset after it.
func StartsWith(b []byte, base Offset, term Term) (size int, next Offset, ok bool) {
	if size, next, ok = StartsWithHeader(b, base, term); !ok || size > len(b) {
		return 0, 0, false
	}
	return size, next, true
}

// StartsWithHeader is StartsWith for a batch of which b may hold only the header.
func StartsWithHeader(b []byte, base Offset, term Term) (size int, next Offset, ok bool) {
	size, _ = sizeOf(b)
	ok = size >= HeaderSize && b[atMagic] == 2 &&
		Offset(binary.BigEndian.Uint64(b[atBaseOffset:])) == base &&
		Term(binary.BigEndian.Uint32(b[atTerm:])) == term
	if !ok {
		return 0, 0, false
	}
	return size, base + Offset(int32(binary.BigEndian.Uint32(b[atLastOffsetDelta:]))) + 1, true
}

// CRCMatches reports whether b, which must be exactly one batch, has the right CRC. Together with
// StartsWith, that finds corruption in a batch that was valid when it was stored.
func CRCMatches(b []byte) bool {
	return binary.BigEndian.Uint32(b[atCRC:]) == crc32.Checksum(b[atAttributes:], castagnoli)
}

// CountRecords returns the number of records in a sequence of whole batches, without markers, and the
// position of the last batch in bytes.
func CountRecords(batches []byte) (records, last int) {
	for previous := 0; ; {
		size, ok := sizeOf(batches)
		if !ok {
			return records, last
		}
		last += previous
		previous = size
		if binary.BigEndian.Uint16(batches[atAttributes:])&controlBit == 0 {
			records += int(int32(binary.BigEndian.Uint32(batches[atCount:])))
		}
		batches = batches[size:]
	}
}

// sizeOf returns the size of the batch at the start of b, and whether b has all of it.
func sizeOf(b []byte) (int, bool) {
	if len(b) < HeaderSize {
		return 0, false
	}
	size := lengthOrigin + int(int32(binary.BigEndian.Uint32(b[atBatchLength:])))
	return size, HeaderSize <= size && size <= len(b)
}
