// Package humanize formats numbers for messages.
//
// Invariants:
//
//  1. The text does not depend on the locale.
package humanize

import (
	"fmt"
	"strings"
)

// Int formats n with thousands separators.
func Int(n int64) string {
	digits := fmt.Sprint(n)
	var b strings.Builder
	for i := range len(digits) {
		if i > 0 && (len(digits)-i)%3 == 0 {
			b.WriteByte(',')
		}
		b.WriteByte(digits[i])
	}
	return b.String()
}

// Count formats a number of things, such as "1 topic" or "1,200 topics".
func Count(n int64, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return Int(n) + " " + thing + "s"
}
