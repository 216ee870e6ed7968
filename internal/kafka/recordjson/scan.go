package recordjson

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"math/bits"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/textfile"
)

// This file is a fast path for decodeRecord, which would otherwise cost several times as much as
// storing the record on three nodes. It accepts only what decodeRecord accepts, with the same result,
// and leaves errors and unusual forms to it. FuzzScanRecord compares the two.
//
// The skip functions return the index after what begins at text[i], or 0 if they do not accept it.

// scanDepthMax limits the nesting of a value on the fast path.
const scanDepthMax = 64

// scanRecord sets r from the JSON object at the start of text, and returns the object's length. It
// returns 0 to leave the record to decodeRecord. r may alias text.
func scanRecord(text []byte, headersMax int, r *Record) int {
	*r = Record{}
	var hasValue, hasPayload bool
	end := skipObject(text, 0, 0, func(name, value []byte) (ok bool) {
		switch string(name) {
		case "key":
			r.Key, ok = scanBytes(value)
		case "value":
			r.Value, ok = scanBytes(value)
			hasValue = true
		case "payload":
			r.Value, ok = scanBytes(value)
			hasPayload = true
		case "headers":
			r.Headers, ok = scanHeaders(value, headersMax)
		case "partition":
			r.partition, ok = value, true
		case "ts":
			timestamp, err := parseTimestamp(value)
			r.Timestamp, ok = timestamp, err == nil
		case "idempotency_key":
			r.IdempotencyKey, ok = scanBytes(value)
			ok = ok && (value[0] == 'n' || value[0] == '"' && CheckIdempotencyKey(r.IdempotencyKey) == nil)
		case "offset":
			r.Copied, ok = !isNull(value), true
		case "topic", "tstype", "decoded_key", "decoded_value", "delivery_count":
			ok = true
		}
		return ok
	})
	if hasValue == hasPayload || CheckText(text[:end]) != nil {
		return 0
	}
	return end
}

// EachField calls field with the name and the JSON text of each field of an object, and reports whether
// text is exactly one valid object. The arguments may alias text.
func EachField(text []byte, field func(name, value []byte)) bool {
	const nestingMax = 10_000 // as in package json

	end := skipObject(text, nextToken(text, 0), scanDepthMax+1-nestingMax, func(name, value []byte) bool {
		field(unescape(name), value)
		return true
	})
	return end > 0 && nextToken(text, end) == len(text)
}

// Unquote returns the text of a valid JSON string, which it may alias.
func Unquote(text []byte) []byte { return unescape(text[1 : len(text)-1]) }

// scanBytes is Bytes.UnmarshalJSON for a valid JSON value.
func scanBytes(value []byte) ([]byte, bool) {
	switch value[0] {
	case 'n':
		return nil, true
	case '"':
		return Unquote(value), true
	case '{':
		first := nextToken(value, 1)
		name := value[first:max(skipString(value, first), first)]
		if string(name) != `"base64"` && bytes.IndexByte(name, '\\') < 0 {
			return value, true
		}
		if rest, ok := cutTokens(value, "{", `"base64"`, ":"); ok && rest[0] == '"' {
			encoded, rest, _ := bytes.Cut(rest[1:], []byte(`"`))
			if plain, err := base64.StdEncoding.AppendDecode([]byte{}, encoded); err == nil && len(skipSpace(rest)) == 1 {
				return plain, true
			}
		}
	default:
		return value, true
	}
	var plain Bytes
	err := plain.UnmarshalJSON(value)
	return plain, err == nil
}

// unescape returns the text of a valid JSON string without its quotes, which it may alias. Unlike
// package json, it keeps invalid UTF-8.
func unescape(text []byte) []byte {
	if bytes.IndexByte(text, '\\') < 0 {
		return text
	}

	plain := make([]byte, 0, len(text))
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] != '\\':
			plain = append(plain, text[i])
		case text[i+1] != 'u':
			i++
			plain = append(plain, shortEscaped[strings.IndexByte(shortEscapes, text[i])])
		default:
			c, size := textfile.UnicodeEscape(text[i:])
			plain = utf8.AppendRune(plain, c)
			i += size - 1
		}
	}
	return plain
}

// shortEscapes are the characters besides u that may follow a backslash, and shortEscaped those
// that they stand for.
const shortEscapes, shortEscaped = `"\/bfnrt`, "\"\\/\b\f\n\r\t"

// scanHeaders is Headers.Parse for a valid JSON value.
func scanHeaders(text []byte, headersMax int) (headers []kgo.RecordHeader, ok bool) {
	end := skipObject(text, 0, 0, func(name, value []byte) bool {
		plain, ok := scanBytes(value)
		headers = append(headers, kgo.RecordHeader{Key: string(name), Value: plain})
		return ok && len(headers) <= headersMax && bytes.IndexByte(name, '\\') < 0
	})
	if end > 0 {
		return headers, true
	}
	var parsed Headers
	err := parsed.Parse(text, headersMax)
	return parsed, err == nil
}

// byteAt returns text[i], or 0 after the end.
func byteAt(text []byte, i int) byte {
	if i < len(text) {
		return text[i]
	}
	return 0
}

// nextToken returns the index of the first byte from i on that is not white space.
func nextToken(text []byte, i int) int {
	if byteAt(text, i) > ' ' {
		return i
	}
	return len(text) - len(skipSpace(text[i:]))
}

// skipObject calls field, unless it is nil, with each name as written and each value.
func skipObject(text []byte, i, depth int, field func(name, value []byte) bool) int {
	if byteAt(text, i) != '{' || depth > scanDepthMax {
		return 0
	}
	if i = nextToken(text, i+1); byteAt(text, i) == '}' {
		return i + 1
	}
	for {
		nameEnd := skipString(text, i)
		colon := nextToken(text, nameEnd)
		if nameEnd == 0 || byteAt(text, colon) != ':' {
			return 0
		}
		start := nextToken(text, colon+1)
		end := skipValue(text, start, depth+1)
		if end == 0 || field != nil && !field(text[i+1:nameEnd-1], text[start:end]) {
			return 0
		}
		switch i = nextToken(text, end); byteAt(text, i) {
		case '}':
			return i + 1
		case ',':
			i = nextToken(text, i+1)
		default:
			return 0
		}
	}
}

func skipArray(text []byte, i, depth int) int {
	if depth > scanDepthMax {
		return 0
	}
	if i = nextToken(text, i+1); byteAt(text, i) == ']' {
		return i + 1
	}
	for {
		if i = skipValue(text, i, depth+1); i == 0 {
			return 0
		}
		switch i = nextToken(text, i); byteAt(text, i) {
		case ']':
			return i + 1
		case ',':
			i = nextToken(text, i+1)
		default:
			return 0
		}
	}
}

func skipValue(text []byte, i, depth int) int {
	switch byteAt(text, i) {
	case '"':
		return skipString(text, i)
	case '{':
		return skipObject(text, i, depth, nil)
	case '[':
		return skipArray(text, i, depth)
	case 'n', 't', 'f':
		for _, word := range [...]string{"null", "true", "false"} {
			if end := i + len(word); end <= len(text) && string(text[i:end]) == word {
				return end
			}
		}
		return 0
	}
	return skipNumber(text, i)
}

func skipNumber(text []byte, i int) int {
	if byteAt(text, i) == '-' {
		i++
	}
	if byteAt(text, i) == '0' {
		i++
	} else {
		i = skipDigits(text, i)
	}
	if i > 0 && byteAt(text, i) == '.' {
		i = skipDigits(text, i+1)
	}
	if i > 0 && (byteAt(text, i) == 'e' || byteAt(text, i) == 'E') {
		i++
		if byteAt(text, i) == '+' || byteAt(text, i) == '-' {
			i++
		}
		i = skipDigits(text, i)
	}
	return i
}

func skipDigits(text []byte, i int) (end int) {
	for ; byteAt(text, i)-'0' <= 9; i++ {
		end = i + 1
	}
	return end
}

func skipString(text []byte, i int) int {
	if byteAt(text, i) != '"' {
		return 0
	}
	for i++; ; i++ {
		for ; i+8 <= len(text); i += 8 {
			if found := unsafeInString(binary.LittleEndian.Uint64(text[i:])); found != 0 {
				i += bits.TrailingZeros64(found) / 8
				break
			}
		}
		switch c := byteAt(text, i); {
		case c == '"':
			return i + 1
		case c < ' ':
			return 0
		case c != '\\':
		case strings.IndexByte(shortEscapes, byteAt(text, i+1)) >= 0:
			i++
		case byteAt(text, i+1) != 'u' || i+6 > len(text) || len(bytes.TrimLeft(text[i+2:i+6], "0123456789abcdefABCDEF")) > 0:
			return 0
		}
	}
}
