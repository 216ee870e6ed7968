package record

import "math"

// These read a number, or what a number is the length of, from b at the position at, and return the position behind it: a
// negative one when there is nothing right to read, or when at is negative. Numbers are in zigzag encoding, in groups of seven
// bits, the lowest first.

// short reads a number of one or two bytes, unless it is the last byte.
func short(b []byte, at int) (int64, int) {
	if at < 0 || at+1 >= len(b) || b[at]&b[at+1] >= 0x80 {
		return 0, -1
	}
	u := int64(b[at])
	if at++; u >= 0x80 {
		u += int64(b[at])<<7 - 0x80
		at++
	}
	return u>>1 ^ -(u & 1), at
}

// varint reads a 32-bit number. It has five bytes at most: clients read no more.
func varint(b []byte, at int) (int64, int) {
	u, at := uvarint(b, at, 5)
	if u > math.MaxUint32 {
		return 0, -1
	}
	return int64(u>>1) ^ -int64(u&1), at
}

// varlong reads a 64-bit number. It has ten bytes at most.
func varlong(b []byte, at int) (int64, int) {
	u, at := uvarint(b, at, 10)
	return int64(u>>1) ^ -int64(u&1), at
}

func uvarint(b []byte, at, most int) (u uint64, next int) {
	if at < 0 {
		return 0, -1
	}
	for i := range min(most, len(b)-at) {
		c := b[at+i]
		if i == 9 && c > 1 {
			break // beyond 64 bits
		}
		u |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			return u, at + i + 1
		}
	}
	return 0, -1
}

// skip reads a length and passes over as many bytes; a length of -1 is null.
func skip(b []byte, at int) int {
	n, at := varint(b, at)
	return pass(b, n, at)
}

// pass passes over n bytes, -1 for none.
func pass(b []byte, n int64, at int) int {
	if at < 0 || n < -1 || n > int64(len(b)-at) {
		return -1
	}
	return at + int(max(n, 0))
}

// field reads a length and as many bytes, nil when they are null.
func field(b []byte, at int) ([]byte, int) {
	end := skip(b, at)
	if n, p := varint(b, at); end >= 0 && n >= 0 {
		return b[p:end:end], end
	}
	return nil, end
}
