package read

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
)

// addCursor adds the bytes of a cursor to the corpus, without the checksum.
func addCursor(f *testing.F, text string) {
	b, err := recordio.DecodeCursor(text)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
}

func checkStart(t *testing.T, s scan.Start) {
	if s.Kind > scan.StartTime || s.N < 0 || s.Kind == scan.StartLast && s.N > scan.RecordsMax {
		t.Errorf("accepted the start %+v", s)
	}
}

// An accepted cursor survives a round trip, and has one valid position for each of its partitions.
func FuzzCursor(f *testing.F) {
	addCursor(f, (&Cursor{partition: scan.AllPartitions, start: scan.Start{Kind: scan.StartLast, N: 5}, positions: []int64{0, unplaced, math.MaxInt64}}).String())
	addCursor(f, (&Cursor{partition: math.MaxInt32, start: scan.Start{Kind: scan.StartTime, N: 9}, began: 7, positions: []int64{3}}).String())

	f.Fuzz(func(t *testing.T, b []byte) {
		text := recordio.EncodeCursor(slices.Clone(b)) // the fuzzer cannot compute the checksum
		c, err := ParseCursor(text)
		if err != nil {
			return
		}
		if again, err := ParseCursor(c.String()); err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%+v comes back as %+v, %v", c, again, err)
		}

		checkStart(t, c.start)
		if n := len(c.positions); n == 0 || n > scan.PartitionsMax || n > 1 && c.partition != scan.AllPartitions {
			t.Errorf("accepted %d positions for partition %d", n, c.partition)
		}
		for i := range c.positions {
			if partition := c.partitionAt(i); partition < 0 || *c.position(partition) < unplaced {
				t.Errorf("accepted position %d of %+v", i, c)
			}
		}
	})
}
