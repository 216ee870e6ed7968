package offlinelog

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A running node calls Settle and PatchKeyRuns without an operator. Neither may take a page that
// cannot be read for a moment for the end of the log.

// readOutage fails some consecutive reads of segments.
type readOutage struct{ first, reads int }

// outageReads is the length of a readOutage. A single failure would be hidden, because a read that
// fails is repeated page by page.
const outageReads = 2

func (o *readOutage) Inject(op errfs.Op) error {
	if op.Kind != errfs.OpRead || !strings.HasSuffix(op.Path, raftlog.SegmentSuffix) {
		return nil
	}
	if o.reads++; o.first < o.reads && o.reads <= o.first+outageReads {
		return syscall.EIO
	}
	return nil
}

func (o *readOutage) String() string { return fmt.Sprint("outage from read ", o.first) }

// forEachReadOutage runs test on copies of a disk, with an outage from each of its reads on.
func forEachReadOutage(t *testing.T, disk *memfs.FS, test func(*memfs.FS, *readOutage)) {
	t.Helper()
	for first := 0; ; first++ {
		outage := &readOutage{first: first}
		test(disk.KillClone(), outage)
		if outage.reads == 0 {
			t.Fatal("no segment was read")
		}
		if outage.reads <= first {
			return
		}
	}
}

func TestSettleForgetsNoKeyInAReadOutage(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	forEachReadOutage(t, p.corrupted(t, "flip 6.keys"), func(disk *memfs.FS, outage *readOutage) {
		report := func(forgotten []OffsetRange) {
			if len(forgotten) > 0 {
				t.Errorf("%v: the keys of %v are forgotten", outage, forgotten)
			}
		}
		if err := Settle(p.on(t, errfs.Wrap(disk, outage), boot1), testRules{}, Loss{}, nil, report); err != nil {
			must(t, Settle(p.on(t, disk, boot1), testRules{}, Loss{}, nil, report))
		}
		wantKeys(t, p.on(t, disk, boot1), outage.String(), keyedLogEnd)
	})
}

// The entry that shows the keys to be learned is the last one of the log.
func TestReadOutageHidesNoLearnedKeys(t *testing.T) {
	p := keyedShape{keysEnd: 18, learnedBelow: 12}.build(t)
	forEachReadOutage(t, p.corrupted(t, "flip 6.keys"), func(disk *memfs.FS, outage *readOutage) {
		cfg := p.on(t, errfs.Wrap(disk, outage), boot1)
		_, err := PatchKeyRuns(t.Context(), cfg, testKeyRows, func([]byte) batch.Offset { return 0 }, true, func(f func() error) error { return f() })
		if !errors.Is(err, ErrKeysNotInLog) {
			t.Errorf("%v: PatchKeyRuns = %v, want %v", outage, err, ErrKeysNotInLog)
		}
	})
}
