package batch

import (
	"slices"
	"testing"
)

func TestIntactFindsEveryFlippedBitAndEveryCut(t *testing.T) {
	b, _ := NewMarker(7, 0, true, 0, 0)
	SetOffsetAndTerm(b, 40, 3)
	followed := append(slices.Clone(b), make([]byte, 300)...)
	if size, next, ok := Intact(followed, 40, 3); !ok || size != len(b) || next != 41 {
		t.Fatalf("Intact = %d, %d, %v, want %d, 41, true", size, next, ok, len(b))
	}

	for bit := range 8 * len(b) {
		followed[bit/8] ^= 1 << (bit % 8)
		if _, _, ok := Intact(followed, 40, 3); ok {
			t.Errorf("the batch is intact with bit %d flipped", bit)
		}
		followed[bit/8] ^= 1 << (bit % 8)

		if _, _, ok := Intact(b[:bit/8], 40, 3); ok {
			t.Errorf("the first %d bytes are an intact batch", bit/8)
		}
	}
}
