package adminapi

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestSmallCheckpointIsEncodedWhole(t *testing.T) {
	want := Checkpoint{
		Time: 5, Read: 6, Fault: "fault", ACLs: true,
		Differences: []Difference{{KeysDiffer, "keys"}},
		Settled:     &SettledOffsets{Time: 4, Groups: map[string]int64{"billing": 7}},
	}
	if got, err := ParseCheckpoint(want.Encode()); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("decoded checkpoint = %+v, %v; want %+v", got, err, want)
	}
}

// A checkpoint above the limit would be rejected, and one that lost its differences would look healthy.
func TestLargeCheckpointFitsAndCountsWhatItOmits(t *testing.T) {
	for _, text := range []string{"short", strings.Repeat("é", 5000), strings.Repeat("\x00", 5000)} {
		c := Checkpoint{Time: 5, Fault: text, Diverged: 9, Omitted: 2, Settled: &SettledOffsets{Time: 4, Groups: make(map[string]int64)}}
		for i := range 1000 {
			c.Differences = append(c.Differences, Difference{RightsDiffer, text})
			c.Settled.Groups[fmt.Sprint("group", i)] = int64(i)
		}

		encoded := c.Encode()
		got, err := ParseCheckpoint(encoded)
		if err != nil || len(encoded) > checkpointBytesMax {
			t.Fatalf("checkpoint of %d bytes: %v", len(encoded), err)
		}
		if got.Time != 5 || got.Diverged != 9 || got.Fault == "" || len(got.Differences)+got.Omitted != 1002 || got.Settled == nil {
			t.Errorf("decoded checkpoint = %.300v", got)
		}
		if len(c.Settled.Groups) != 1000 || c.Differences[0].Text != text {
			t.Error("Encode has changed its checkpoint")
		}
	}
}
