package verify

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A gap marker stands for dropped duplicates, so it neither is unreadable nor excuses a missing
// record, as a transaction marker does.
func TestGapMarkerIsNoSkippedRange(t *testing.T) {
	commit, _ := batch.NewMarker(1, 0, true, 0, 1000)

	var l logReader
	if err := l.add(slices.Concat(commit, batch.NewGapMarker(4, 1)), kgo.DefaultDecompressor()); err != nil {
		t.Fatal(err)
	}
	if want := []skippedRange{{start: 0, end: 1}}; l.next != 5 || !slices.Equal(l.skipped, want) {
		t.Errorf("the read ends at offset %d and skips %v, want 5 and %v", l.next, l.skipped, want)
	}
}
