package textfile

import (
	"bytes"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// UnpairedSurrogate returns the first \u escape in JSON that is half of a surrogate pair, or "". A JSON
// decoder would replace it with U+FFFD.
func UnpairedSurrogate(line []byte) string {
	for {
		at := bytes.IndexByte(line, '\\')
		if at < 0 || at+1 == len(line) {
			return ""
		}
		line = line[at:]
		first, ok := escapedUnit(line)
		switch {
		case !ok:
			line = line[2:]
		case !utf16.IsSurrogate(first):
			line = line[6:]
		default:
			second, _ := escapedUnit(line[6:])
			if utf16.DecodeRune(first, second) == utf8.RuneError {
				return string(line[:6])
			}
			line = line[12:]
		}
	}
}

// escapedUnit parses \uXXXX.
func escapedUnit(text []byte) (rune, bool) {
	if len(text) < 6 || text[0] != '\\' || text[1] != 'u' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(text[2:6]), 16, 16)
	return rune(n), err == nil
}
