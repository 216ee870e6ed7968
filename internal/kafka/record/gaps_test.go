package record_test

import (
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

func TestOffsetDeltasOfACompactedBatch(t *testing.T) {
	for _, c := range []struct {
		deltas []int32
		last   int32
		valid  bool
	}{
		{deltas: []int32{5}, last: 5, valid: true},
		{deltas: []int32{0, 2, 300}, last: 300, valid: true},
		{deltas: []int32{1, 2}, last: 9, valid: true},
		{deltas: []int32{1, 2}, last: 1, valid: false},
		{deltas: []int32{2, 2}, last: 5, valid: false},
		{deltas: []int32{3, 1}, last: 5, valid: false},
		{deltas: []int32{-1, 5}, last: 5, valid: false},
		{deltas: []int32{5, 6}, last: 5, valid: false},
	} {
		var plain, encoded []byte
		for _, delta := range c.deltas {
			plain = record.Append(plain, delta, []byte("key"), nil)
		}
		h := batch.Header{BaseOffset: 100, Count: int32(len(c.deltas)), LastOffsetDelta: c.last}
		if _, err := record.Check(plain, h); (err == nil) != c.valid {
			t.Errorf("Check(deltas %v, last %d) = %v, want valid = %t", c.deltas, c.last, err, c.valid)
		}
		var got []int32
		for r, err := range record.All(plain, h) {
			if err == nil {
				got, encoded = append(got, int32(r.Offset-100)), append(encoded, r.Encoded...)
			}
		}
		if slices.Equal(got, c.deltas) != c.valid || c.valid && !slices.Equal(encoded, plain) {
			t.Errorf("All(deltas %v, last %d) yields %v, want valid = %t", c.deltas, c.last, got, c.valid)
		}
	}
}
