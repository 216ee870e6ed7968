package raftlog

import (
	"testing"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// A replica is rebuilt only under an intact leader, so a leader without its oldest snapshot must
// count as corrupt and hand over.
func TestUnpatchedOldestSnapshotMakesLogCorrupt(t *testing.T) {
	disk := newStateFS(t)
	l := newLog(t, disk, createState(t, disk), 1)
	file, err := LendSnapshot(l.cfg, 1, 0)
	must(t, err)
	must(t, disk.Remove(snapshotPath(l.cfg.Dir, 1)))
	if err := l.PatchSnapshot(2, nil); err == nil || !l.Corrupt() {
		t.Fatalf("without a lender: PatchSnapshot = %v, Corrupt = %t, want an error and true", err, l.Corrupt())
	}
	lender := Lender{Snapshot: func(_ seglog.Index, skip int) ([]byte, error) { return file[skip:], nil }}
	if err := l.PatchSnapshot(2, []Lender{lender}); err != nil || l.Corrupt() {
		t.Fatalf("with a lender: PatchSnapshot = %v, Corrupt = %t, want nil and false", err, l.Corrupt())
	}
}
