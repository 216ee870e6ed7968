package recordfilter

import (
	"unicode"
	"unicode/utf8"
)

// foldRune returns the lowest of the characters that equal r in Unicode's simple case folding. Its
// encoding is never longer than that of r.
func foldRune(r rune) rune {
	lowest := r
	for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
		lowest = min(lowest, other)
	}
	return lowest
}

func foldASCII(c byte) byte {
	if 'a' <= c && c <= 'z' {
		return c - 'a' + 'A'
	}
	return c
}

// fold applies foldRune to text in place. Bytes that are not UTF-8 stay as they are.
func fold(text []byte) []byte {
	folded := text[:0]
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRune(text[at:])
		if size == 1 {
			folded = append(folded, foldASCII(text[at]))
		} else {
			folded = utf8.AppendRune(folded, foldRune(r))
		}
		at += size
	}
	return folded
}

// cutPrefix is strings.CutPrefix for a prefix in bytes. Unlike bytes.EqualFold, it tells bytes that
// are not UTF-8 apart even if it ignores case.
func cutPrefix(s string, prefix []byte, ignoreCase bool) (rest string, ok bool) {
	if !ignoreCase {
		if len(s) < len(prefix) || s[:len(prefix)] != string(prefix) {
			return "", false
		}
		return s[len(prefix):], true
	}

	for len(prefix) > 0 && s != "" {
		a, aSize := utf8.DecodeRuneInString(s)
		b, bSize := utf8.DecodeRune(prefix)
		if aSize+bSize == 2 && foldASCII(s[0]) != foldASCII(prefix[0]) || aSize+bSize > 2 && foldRune(a) != foldRune(b) {
			return "", false
		}
		s, prefix = s[aSize:], prefix[bSize:]
	}
	return s, len(prefix) == 0
}

func sameText(s string, b []byte, ignoreCase bool) bool {
	rest, ok := cutPrefix(s, b, ignoreCase)
	return ok && rest == ""
}
