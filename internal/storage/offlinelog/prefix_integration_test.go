//go:build integration

package offlinelog

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestDiscardInCompactedGroupSurvivesEveryCrash(t *testing.T) {
	p := newCompactedGroup(t)
	for _, c := range p.compactedCases(t) {
		i := p.inspect(t, c.disk, boot1)
		if !i.Salvageable || !slices.Equal(i.Loss.Gaps, c.gaps) || i.Loss.Kept() != c.kept {
			t.Fatalf("%s: salvageable %t with loss %+v, want gaps %v in %v", c.name, i.Salvageable, i.Loss, c.gaps, c.kept)
		}
		check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
			cfg := p.on(t, disk, boot)
			if Inspect(cfg).Salvageable {
				must(t, discardAsPlanned(cfg))
			}
			checkCompactedLoss(t, cfg, i.Loss, fmt.Sprintf("%s, before %v", c.name, op))
		}
		must(t, discardAsPlanned(p.on(t, errfs.Wrap(c.disk, p.atEachCrash(c.disk, check)), boot1)))
		checkCompactedLoss(t, p.on(t, c.disk.CrashClone(0, nil), boot2), i.Loss, c.name)
	}
}
