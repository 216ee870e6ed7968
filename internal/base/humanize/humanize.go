// Package humanize formats numbers for messages.
//
// Invariants:
//
//  1. The text does not depend on the locale.
package humanize

import (
	"fmt"
	"slices"
	"strings"
	"time"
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

// Duration formats d as whole seconds without trailing zero units, such as 24h or 1h30m.
func Duration(d time.Duration) string {
	text := d.Truncate(time.Second).String()
	return strings.Replace(strings.Replace(text, "h0m0s", "h", 1), "m0s", "m", 1)
}

// IDs formats node IDs or partitions as Kafka's tools do: 1,2,3.
func IDs(ids []int32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(ids), "[]"), " ", ",")
}

// Nodes returns "node 1" or "nodes 1,2", in ascending order.
func Nodes(ids []int32) string {
	if len(ids) == 1 {
		return "node " + IDs(ids)
	}
	return "nodes " + IDs(slices.Sorted(slices.Values(ids)))
}
