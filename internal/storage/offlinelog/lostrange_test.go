package offlinelog

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// afterLoss returns the group that DiscardCorrupt leaves of a corrupted one.
func (p *closedGroup) afterLoss(t *testing.T, changes ...string) *closedGroup {
	t.Helper()
	repaired := *p
	repaired.disk = p.corrupted(t, changes...)
	must(t, discardAsPlanned(p.on(t, repaired.disk, boot1)))
	return &repaired
}

// loggedLostRange returns the lost range that the entries of an intact log set.
func loggedLostRange(t *testing.T, cfg raftlog.Config) (lost lostrange.Range) {
	t.Helper()
	_, err := raftlog.ReadGroup(cfg, func(e seglog.Entry) (err error) {
		if e.Kind == seglog.KindLostRange {
			lost, err = lostrange.Parse(e.Data)
		}
		return err
	})
	must(t, err)
	return lost
}

func TestLostRangeCoversAllLossesThroughEveryCrash(t *testing.T) {
	for name, c := range map[string]struct {
		compacted    bool
		first, later []string
		want         lostrange.Range
	}{
		"the beginning":          {later: []string{"flip record 7."}, want: lostrange.Of(keyedLogStart, 8)},
		"only the end":           {later: []string{"flip record 19."}},
		"a block of the prefix":  {compacted: true, later: []string{"flip 8.prefix"}, want: lostrange.Of(8, 12)},
		"the beginning, twice":   {first: []string{"flip record 7."}, later: []string{"flip record 10."}, want: lostrange.Of(keyedLogStart, 11)},
		"the entry of the range": {first: []string{"flip record 7."}, later: []string{"flip record 19."}, want: lostrange.Of(keyedLogStart, 8)},
	} {
		t.Run(name, func(t *testing.T) {
			p := keyedShape{keysEnd: 18, compacted: c.compacted}.build(t)
			if c.first != nil {
				p = p.afterLoss(t, c.first...)
			}

			check := func(disk *memfs.FS, boot [16]byte, op errfs.Op) {
				cfg := p.on(t, disk, boot)
				if i := Inspect(cfg); i.Salvageable {
					must(t, DiscardCorrupt(cfg, testRules{}, i.Loss, nil))
				}
				if got := loggedLostRange(t, cfg); got != c.want {
					t.Fatalf("crash before %v: lost range = %v, want %v", op, got, c.want)
				}
			}
			disk := p.corrupted(t, c.later...)
			must(t, discardAsPlanned(p.on(t, errfs.Wrap(disk, p.atEachCrash(disk, check)), boot1)))
			check(disk.KillClone(), boot1, errfs.Op{})
		})
	}
}

// A mirror reads a corrupt partition until the operator has repaired it.
func TestReadOnlyLogHasTheLostRangeBehindCorruption(t *testing.T) {
	p := keyedShape{keysEnd: 18}.build(t)
	p = p.afterLoss(t, "flip record 7.")

	l, err := OpenReadOnly(p.on(t, p.corrupted(t, "flip record 19."), boot1))
	must(t, err)
	if got := fmt.Sprint(l.LogStart, l.Lost); got != "8 4 to 7" {
		t.Errorf("log start and lost range = %s, want 8 and 4 to 7", got)
	}
}
