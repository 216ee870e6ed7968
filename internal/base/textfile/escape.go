package textfile

import (
	"bytes"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// escapeBytes is the size of \uXXXX.
const escapeBytes = 6

// UnicodeEscape parses the \uXXXX at the start of text, or two that form a surrogate pair, as JSON
// and Java write them. size is 0 if there is none. c is a surrogate if that lacks its partner.
func UnicodeEscape[Text string | []byte](text Text) (c rune, size int) {
	c, ok := escapedUnit(text)
	if !ok {
		return 0, 0
	}

	second, _ := escapedUnit(text[escapeBytes:])
	if pair := utf16.DecodeRune(c, second); pair != utf8.RuneError {
		return pair, 2 * escapeBytes
	}
	return c, escapeBytes
}

func escapedUnit[Text string | []byte](text Text) (rune, bool) {
	if len(text) < escapeBytes || text[0] != '\\' || text[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(text[2:escapeBytes]), 16, 16)
	return rune(n), err == nil
}

// UnpairedSurrogate returns the first \u escape in JSON that is half of a surrogate pair, or "". A JSON
// decoder would replace it with U+FFFD.
func UnpairedSurrogate(line []byte) string {
	for {
		at := bytes.IndexByte(line, '\\')
		if at < 0 || at+1 == len(line) {
			return ""
		}

		c, size := UnicodeEscape(line[at:])
		if utf16.IsSurrogate(c) {
			return string(line[at : at+size])
		}
		line = line[at+max(size, 2):]
	}
}
