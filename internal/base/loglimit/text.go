package loglimit

import (
	"fmt"
	"strings"
)

// MaxTextBytes is the length at which Text truncates.
const MaxTextBytes = 256

// Text prepares client-supplied text for use as an attribute value: it truncates the text to
// MaxTextBytes, marked by "...", and replaces invalid UTF-8. The log handler escapes the rest.
func Text(s string) string {
	if len(s) > MaxTextBytes {
		s = s[:MaxTextBytes] + "..."
	}
	return strings.ToValidUTF8(s, "?")
}

// Shorten returns s if it has at most limit bytes, and otherwise replaces its middle with its
// length. The end is kept because an error has its cause there. limit must be at least 64.
func Shorten(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	gap := fmt.Sprintf("...(%d bytes in all)...", len(s))
	keep := (limit - len(gap)) / 2
	return strings.ToValidUTF8(s[:keep]+gap+s[len(s)-keep:], "")
}
