package search

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/httpserver/recordio"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/read"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/recordclient"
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

// An accepted search cursor survives a round trip, searches no partition twice, and has only ranges
// that a search can finish.
func FuzzSearchCursor(f *testing.F) {
	addCursor(f, (&cursor{from: scan.Start{Kind: scan.StartLast, N: 5}, to: ToEnd, end: math.MaxInt32}).String())
	addCursor(f, (&cursor{
		first: 1, unopened: 5, end: 9, offsets: math.MaxInt64, waiting: []int32{4, 1},
		open: []*recordclient.Span{{Partition: 2, Until: 7}, {Partition: 3, Next: 9, Until: math.MaxInt64}},
	}).String())

	f.Fuzz(func(t *testing.T, b []byte) {
		text := recordio.EncodeCursor(slices.Clone(b)) // the fuzzer cannot compute the checksum
		c, err := parseCursor(text)
		if err != nil {
			return
		}
		if again, err := parseCursor(c.String()); err != nil || !reflect.DeepEqual(again, c) || again.progress() != c.progress() {
			t.Errorf("%+v comes back as %+v, %v", c, again, err)
		}
		if _, err := read.ParseCursor(text); err == nil {
			t.Error("the cursor of a search passes for that of a read")
		}

		checkStart(t, c.from)
		checkStart(t, c.to)
		if !slices.IsSorted([]int32{0, c.first, c.unopened, c.end}) || len(c.waiting) > waitingMax || len(c.open) > scan.PartitionsMax {
			t.Errorf("accepted %+v", c)
		}

		partitions := slices.Clone(c.waiting)
		for _, sp := range c.open {
			partitions = append(partitions, sp.Partition)
			if sp.Next < 0 || sp.Next >= sp.Until {
				t.Errorf("accepted the range %+v", sp)
			}
		}
		for i, partition := range partitions {
			if partition < c.first || partition >= c.unopened || slices.Contains(partitions[:i], partition) {
				t.Errorf("accepted partition %d in %+v", partition, c)
			}
		}
	})
}
