package batch

import (
	"bytes"
	"testing"
)

func TestCorrectMarkerCorrectsAnyOneByte(t *testing.T) {
	abort, _ := NewMarker(4711, 3, false, 9, 1_700_000_000_000)
	commit, _ := NewMarker(4711, 3, true, 9, 1_700_000_000_000)
	withAppendTime := bytes.Clone(commit)
	SetAppendTime(withAppendTime, 1_700_000_000_001)

	for _, want := range [][]byte{abort, commit, withAppendTime} {
		for at := range want {
			for _, mask := range []byte{0x01, 0x80, 0xff} {
				stored := bytes.Clone(want)
				stored[at] ^= mask

				if got, _, ok := CorrectMarker(stored); !ok || !bytes.Equal(got, want) {
					t.Fatalf("byte %d ^ %#x: CorrectMarker = %x, %t, want %x", at, mask, got, ok, want)
				}
			}
		}
	}
}

func TestCorrectMarkerRejectsWhatItCannotProve(t *testing.T) {
	marker, _ := NewMarker(4711, 3, false, 9, 1_700_000_000_000)
	twoBytes := bytes.Clone(marker)
	twoBytes[atMarkerType] ^= 1
	twoBytes[atCRC] ^= 1

	records := bytes.Clone(marker)
	PutHeader(records, 1, 0)

	for name, stored := range map[string][]byte{
		"two wrong bytes": twoBytes, "a batch of records": records, "zeros": make([]byte, MarkerSize), "a part": marker[:MarkerSize-1],
	} {
		if got, _, ok := CorrectMarker(stored); ok {
			t.Errorf("%s: CorrectMarker = %x, want no marker", name, got)
		}
	}
}
