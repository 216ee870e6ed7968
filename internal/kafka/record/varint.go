package record

import "math"

// These functions decode a zigzag varint, or a length-prefixed field, at b[at] and return the
// position after it. The position is negative if the input is malformed or at is negative.

// short decodes a one- or two-byte varint. It fails on the last byte of b.
func short(b []byte, at int) (int64, int) {
	if at < 0 || at+1 >= len(b) || b[at]&b[at+1] >= 0x80 {
		return 0, -1
	}
	u := int64(b[at])
	at++
	if u >= 0x80 {
		u += int64(b[at])<<7 - 0x80
		at++
	}
	return u>>1 ^ -(u & 1), at
}

// varint decodes a 32-bit varint of at most five bytes, the most that clients read.
func varint(b []byte, at int) (int64, int) {
	u, at := uvarint(b, at, 5)
	if u > math.MaxUint32 {
		return 0, -1
	}
	return int64(u>>1) ^ -int64(u&1), at
}

// varlong decodes a 64-bit varint of at most ten bytes.
func varlong(b []byte, at int) (int64, int) {
	u, at := uvarint(b, at, 10)
	return int64(u>>1) ^ -int64(u&1), at
}

func uvarint(b []byte, at, limit int) (u uint64, next int) {
	if at < 0 {
		return 0, -1
	}
	for i := range min(limit, len(b)-at) {
		c := b[at+i]
		if i == 9 && c > 1 {
			break // overflows 64 bits
		}
		u |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			return u, at + i + 1
		}
	}
	return 0, -1
}

// skip skips a length-prefixed field. A length of -1 is null.
func skip(b []byte, at int) int {
	n, at := varint(b, at)
	return skipBytes(b, n, at)
}

// skipBytes skips n bytes; n is -1 for null.
func skipBytes(b []byte, n int64, at int) int {
	if at < 0 || n < -1 || n > int64(len(b)-at) {
		return -1
	}
	return at + int(max(n, 0))
}

// field returns a length-prefixed field, or nil if it is null.
func field(b []byte, at int) ([]byte, int) {
	end := skip(b, at)
	if n, p := varint(b, at); end >= 0 && n >= 0 {
		return b[p:end:end], end
	}
	return nil, end
}
