package recordjson

import (
	"encoding/base64"
	"encoding/binary"
	"math/bits"
	"slices"
	"unicode/utf8"
)

// appendBytes appends the JSON form of Bytes.
func appendBytes(dst, b []byte) []byte {
	switch {
	case b == nil:
		return append(dst, "null"...)
	case utf8.Valid(b):
		return appendString(dst, b)
	}
	dst = base64.StdEncoding.AppendEncode(append(dst, `{"base64":"`...), b)
	return append(dst, `"}`...)
}

// separatorStart is the first byte of U+2028 and U+2029, which package json escapes.
const separatorStart = 0xe2

// escapes has the letter after the backslash for each byte that needs one, and otherwise 0.
var escapes = func() (table [256]byte) {
	for c := range ' ' {
		table[c] = 'u'
	}
	for i := range len(shortEscapes) {
		table[shortEscaped[i]] = shortEscapes[i]
	}
	table['/'], table[separatorStart] = 0, 'u'
	return table
}()

// appendString appends valid UTF-8 as a JSON string, with the escapes of MarshalLine.
func appendString(dst, text []byte) []byte {
	dst = append(slices.Grow(dst, len(text)+2), '"')

	for len(text) > 0 {
		// This copies 8 bytes at a time, and takes back those from the first one that needs a look.
		if len(text) >= 8 {
			w := binary.LittleEndian.Uint64(text)
			dst = binary.LittleEndian.AppendUint64(dst, w)
			found := unsafeInString(w) | equalBytes(w, separatorStart)
			if found == 0 {
				text = text[8:]
				continue
			}
			plain := bits.TrailingZeros64(found) / 8
			dst, text = dst[:len(dst)-8+plain], text[plain:]
		}

		switch c := text[0]; {
		case escapes[c] == 0:
			dst = append(dst, c)
		case escapes[c] != 'u':
			dst = append(dst, '\\', escapes[c])
		case c != separatorStart:
			const digits = "0123456789abcdef"
			dst = append(dst, '\\', 'u', '0', '0', digits[c>>4], digits[c&0xf])
		case text[1] == 0x80 && text[2]&^1 == 0xa8:
			dst = append(dst, '\\', 'u', '2', '0', '2', '8'+text[2]&1)
			text = text[2:]
		default:
			dst = append(dst, c)
		}
		text = text[1:]
	}
	return append(dst, '"')
}

// These have 8 equal bytes.
const lowBits, highBits = 0x0101010101010101, 0x8080808080808080

// equalBytes sets the high bit of the first byte of w that equals c, and of no byte before it. That
// byte is 0 after the XOR, so it is the first to borrow.
func equalBytes(w, c uint64) uint64 {
	w ^= lowBits * c
	return (w - lowBits) &^ w & highBits
}

// unsafeInString is equalBytes for a quote, a backslash or a control character.
func unsafeInString(w uint64) uint64 {
	return (((w ^ lowBits*'"') - lowBits) | ((w ^ lowBits*'\\') - lowBits) | (w - lowBits*' ')) &^ w & highBits
}
