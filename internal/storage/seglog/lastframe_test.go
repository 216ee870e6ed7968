package seglog

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// Each frame is found at its own offset and at no other, also across segments and reads, and at the
// end of the log.
func TestLastFrameAtFindsTheFramesOfAnOffset(t *testing.T) {
	l := create(t, testConfig(vfstest.NewDisk(t, testDir)))
	defer l.Close()

	gen := newEntryGen(1)
	framesAt := map[batch.Offset][]Entry{}
	for i, frames := range []int{2, 0, 1, 3 * framesPerRead, 19, 0, 5} {
		if i > 0 {
			must(t, l.Append([]Entry{gen.batch(2, 10)}))
		}
		for range frames {
			frame := gen.frame(KindDuplicates, 26)
			framesAt[gen.next.offset] = append(framesAt[gen.next.offset], frame)
			must(t, l.Append([]Entry{frame}))
		}
	}

	for offset := range gen.next.offset + 2 {
		for at, frames := range framesAt {
			for _, frame := range frames {
				got, err := l.LastFrameAt(offset, 1000, func(e Entry) bool { return equal(e, frame) })
				if at == offset && (err != nil || !equal(got, frame)) || at != offset && !errors.Is(err, ErrNoFrame) {
					t.Fatalf("frame of offset %d, searched at %d: got %+v, %v", at, offset, got, err)
				}
			}
		}
	}

	many := framesAt[6]
	if got, err := l.LastFrameAt(6, 1000, func(Entry) bool { return true }); err != nil || !equal(got, many[len(many)-1]) {
		t.Errorf("of all frames at an offset: got %+v, %v; want the newest", got, err)
	}
	if _, err := l.LastFrameAt(6, 100, func(e Entry) bool { return equal(e, many[0]) }); !errors.Is(err, ErrNoFrame) {
		t.Errorf("frame beyond the limit: error = %v, want ErrNoFrame", err)
	}
}
