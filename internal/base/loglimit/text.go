package loglimit

import "strings"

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
