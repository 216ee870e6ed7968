package recordio

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
)

// ErrInvalidCursor means that a text is not a cursor that the API has returned.
var ErrInvalidCursor = errors.New("invalid cursor: pass the cursor of a response unchanged")

// EncodeCursor encodes the bytes of a cursor for a URL, and may append to b. A checksum detects a
// cursor that was cut or mistyped, which could otherwise skip records.
func EncodeCursor(b []byte) string {
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	return base64.RawURLEncoding.EncodeToString(b)
}

// DecodeCursor is the inverse of EncodeCursor. A client can compute the checksum, so the caller
// must still check the content.
func DecodeCursor(text string) ([]byte, error) {
	b, err := base64.RawURLEncoding.DecodeString(text)
	end := len(b) - crc32.Size
	if err != nil || end < 0 {
		return nil, ErrInvalidCursor
	}

	if binary.BigEndian.Uint32(b[end:]) != crc32.ChecksumIEEE(b[:end]) {
		return nil, ErrInvalidCursor
	}
	return b[:end], nil
}
