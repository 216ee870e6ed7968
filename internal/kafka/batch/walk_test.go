package batch

import (
	"slices"
	"testing"
)

func TestStartsWithAndCRCMatchesFindEveryFlippedBitAndEveryCut(t *testing.T) {
	b, _ := NewMarker(7, 0, true, 0, 0)
	SetOffsetAndTerm(b, 40, 3)
	followed := append(slices.Clone(b), make([]byte, 300)...)
	if size, next, ok := StartsWith(followed, 40, 3); !ok || size != len(b) || next != 41 || !CRCMatches(b) {
		t.Fatalf("StartsWith = %d, %d, %v, want %d, 41, true and a matching CRC", size, next, ok, len(b))
	}

	for bit := range 8 * len(b) {
		followed[bit/8] ^= 1 << (bit % 8)
		if size, _, ok := StartsWith(followed, 40, 3); ok && CRCMatches(followed[:size]) {
			t.Errorf("the batch is intact with bit %d flipped", bit)
		}
		followed[bit/8] ^= 1 << (bit % 8)

		if _, _, ok := StartsWith(b[:bit/8], 40, 3); ok {
			t.Errorf("the first %d bytes are a whole batch", bit/8)
		}
	}
}
