//go:build integration

package offlinelog

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// closedGroup.corrupted explains changes such as "flip 6.keys".

func TestDiscardRemovesKeysOfLostRecordsThroughEveryCrash(t *testing.T) {
	plain, compacted := keyedShape{keysEnd: 18}, keyedShape{keysEnd: 18, compacted: true}
	for _, c := range []struct {
		shape     keyedShape
		changes   []string
		kept      OffsetRange
		forgotten []OffsetRange
	}{
		{shape: plain, changes: []string{"flip record 7."}, kept: OffsetRange{8, 21}},
		{shape: plain, changes: []string{"flip record 19."}, kept: OffsetRange{4, 19}},
		{shape: keyedShape{keysEnd: 30}, changes: []string{"flip record 19."}, kept: OffsetRange{4, 19}},
		{shape: plain, changes: []string{"flip 6.keys"}, kept: OffsetRange{4, 21}},
		{shape: plain, changes: []string{"remove 0.keys"}, kept: OffsetRange{4, 21}, forgotten: []OffsetRange{{0, 4}}},
		{shape: plain, changes: []string{"flip 6.keys", "flip record 7."}, kept: OffsetRange{8, 21}, forgotten: []OffsetRange{{8, 9}}},
		{shape: plain, changes: []string{"remove .manifest"}, kept: OffsetRange{4, 21}, forgotten: []OffsetRange{{0, 4}}},
		{shape: plain, changes: []string{"remove .base"}, kept: OffsetRange{4, 21}, forgotten: []OffsetRange{{0, 21}}},
		{shape: compacted, changes: []string{"remove 8.prefix"}, kept: OffsetRange{4, 21}},
		{shape: compacted, changes: []string{"flip 12.keys"}, kept: OffsetRange{4, 21}, forgotten: []OffsetRange{{12, 15}}},
		// The segments still have the lost records, and the newest snapshot precedes them.
		{shape: keyedShape{keysEnd: 6, compacted: true}, changes: []string{"remove 8.prefix"}, kept: OffsetRange{4, 21}},
	} {
		p, what := c.shape.build(t), fmt.Sprintf("%+v %q", c.shape, c.changes)
		disk := p.corrupted(t, c.changes...)
		i := p.inspect(t, disk, boot1)
		if !i.Salvageable || i.Loss.Kept() != c.kept || !slices.Equal(i.Loss.Keys, c.forgotten) {
			t.Fatalf("%s: salvageable %t with loss %+v, want to keep %v and forget %v", what, i.Salvageable, i.Loss, c.kept, c.forgotten)
		}
		check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
			cfg := p.on(t, disk, boot)
			if Inspect(cfg).Salvageable {
				must(t, discardAsPlanned(cfg))
			}
			wantKeysAfter(t, cfg, fmt.Sprintf("%s, before %v", what, op), i.Loss)
		}
		must(t, discardAsPlanned(p.on(t, errfs.Wrap(disk, p.atEachCrash(disk, check)), boot1)))
		wantKeysAfter(t, p.on(t, disk.CrashClone(0, nil), boot2), what, i.Loss)
	}
}
