package read

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
)

func TestCursorRoundTripsAndDetectsChanges(t *testing.T) {
	c := &Cursor{topicID: [16]byte{1, 2}, partition: scan.AllPartitions, start: scan.Start{Kind: scan.StartLast, N: 5}, began: 7, positions: []int64{0, unplaced, math.MaxInt64}}
	text := c.String()
	if parsed, err := ParseCursor(text); err != nil || !reflect.DeepEqual(parsed, c) {
		t.Fatalf("ParseCursor = %+v, %v, want %+v", parsed, err, c)
	}
	for i := range len(text) - 1 { // the last character has unused bits
		changed := []byte(text)
		changed[i] ^= 2
		for _, bad := range []string{text[:i], string(changed)} {
			if _, err := ParseCursor(bad); err == nil {
				t.Errorf("%q is accepted, although the cursor is %q", bad, text)
			}
		}
	}
}

// A client can compute the checksum, so the fields are checked too.
func TestCursorWithInvalidFieldsIsRejected(t *testing.T) {
	one := []int64{0}
	for name, c := range map[string]Cursor{
		"no position":                {},
		"negative position":          {positions: []int64{-2}},
		"negative partition":         {partition: -2, positions: one},
		"two positions of partition": {positions: []int64{0, 0}},
		"too many positions":         {partition: scan.AllPartitions, positions: slices.Repeat(one, scan.PartitionsMax+1)},
		"unknown start":              {start: scan.Start{Kind: scan.StartTime + 1}, positions: one},
		"negative time":              {start: scan.Start{Kind: scan.StartTime, N: -1}, positions: one},
		"too many last records":      {start: scan.Start{Kind: scan.StartLast, N: scan.RecordsMax + 1}, positions: one},
	} {
		if _, err := ParseCursor(c.String()); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
