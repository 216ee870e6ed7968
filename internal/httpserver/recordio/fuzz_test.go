package recordio

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"math"
	"reflect"
	"slices"
	"testing"
)

// addCursor adds the bytes of a cursor to the corpus, without the checksum.
func addCursor(f *testing.F, text string) {
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b[:len(b)-crc32.Size])
}

// withChecksum makes a cursor of b. A client can compute the checksum, but the fuzzer cannot.
func withChecksum(b []byte) string {
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(slices.Clone(b), crc32.ChecksumIEEE(b)))
}

func checkStart(t *testing.T, s Start) {
	if s.Kind > StartTime || s.N < 0 || s.Kind == StartLast && s.N > RecordsMax {
		t.Errorf("accepted the start %+v", s)
	}
}

// An accepted cursor survives a round trip, and has one valid position for each of its partitions.
func FuzzCursor(f *testing.F) {
	addCursor(f, (&Cursor{partition: AllPartitions, start: Start{StartLast, 5}, positions: []int64{0, unplaced, math.MaxInt64}}).String())
	addCursor(f, (&Cursor{partition: math.MaxInt32, start: Start{StartTime, 9}, began: 7, positions: []int64{3}}).String())

	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := ParseCursor(withChecksum(b))
		if err != nil {
			return
		}
		if again, err := ParseCursor(c.String()); err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%+v comes back as %+v, %v", c, again, err)
		}
		if _, err := parseSearchCursor(withChecksum(b)); err == nil {
			t.Error("the cursor of a read passes for that of a search")
		}

		checkStart(t, c.start)
		if n := len(c.positions); n == 0 || n > PartitionsMax || n > 1 && c.partition != AllPartitions {
			t.Errorf("accepted %d positions for partition %d", n, c.partition)
		}
		for i := range c.positions {
			if partition := c.partitionAt(i); partition < 0 || *c.position(partition) < unplaced {
				t.Errorf("accepted position %d of %+v", i, c)
			}
		}
	})
}

// An accepted search cursor survives a round trip, searches no partition twice, and has only ranges
// that a search can finish.
func FuzzSearchCursor(f *testing.F) {
	addCursor(f, (&searchCursor{from: Start{StartLast, 5}, to: ToEnd, end: math.MaxInt32}).String())
	addCursor(f, (&searchCursor{
		first: 1, unopened: 5, end: 9, offsets: math.MaxInt64, waiting: []int32{4, 1},
		open: []*span{{partition: 2, until: 7}, {partition: 3, next: 9, until: math.MaxInt64}},
	}).String())

	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := parseSearchCursor(withChecksum(b))
		if err != nil {
			return
		}
		if again, err := parseSearchCursor(c.String()); err != nil || !reflect.DeepEqual(again, c) || again.progress() != c.progress() {
			t.Errorf("%+v comes back as %+v, %v", c, again, err)
		}

		checkStart(t, c.from)
		checkStart(t, c.to)
		if !slices.IsSorted([]int32{0, c.first, c.unopened, c.end}) || len(c.waiting) > waitingMax || len(c.open) > PartitionsMax {
			t.Errorf("accepted %+v", c)
		}

		partitions := slices.Clone(c.waiting)
		for _, sp := range c.open {
			partitions = append(partitions, sp.partition)
			if sp.next < 0 || sp.next >= sp.until {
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
