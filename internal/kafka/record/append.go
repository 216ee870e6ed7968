package record

import "encoding/binary"

// Append appends a record with the given offset delta, a timestamp delta of 0 and no headers to
// dst. A nil key or value is encoded as null.
func Append(dst []byte, offsetDelta int32, key, value []byte) []byte {
	const fixed = 3 // attributes, timestamp delta, number of headers
	size := fixed + varintSize(int64(offsetDelta)) + fieldSize(key) + fieldSize(value)
	dst = binary.AppendVarint(dst, int64(size))
	dst = append(dst, 0, 0)
	dst = binary.AppendVarint(dst, int64(offsetDelta))
	dst = appendField(dst, key)
	dst = appendField(dst, value)
	return append(dst, 0)
}

func appendField(dst, field []byte) []byte {
	if field == nil {
		return binary.AppendVarint(dst, -1)
	}
	return append(binary.AppendVarint(dst, int64(len(field))), field...)
}

func fieldSize(field []byte) int {
	if field == nil {
		return varintSize(-1)
	}
	return varintSize(int64(len(field))) + len(field)
}

func varintSize(n int64) int {
	var b [binary.MaxVarintLen64]byte
	return binary.PutVarint(b[:], n)
}
