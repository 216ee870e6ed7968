package raftlog

import (
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// A replica is rebuilt only under an intact leader, so a leader without its oldest snapshot must
// count as corrupt and transfer its leadership.
func TestUnpatchedOldestSnapshotMakesLogCorrupt(t *testing.T) {
	disk := newStateFS(t)
	l := newLog(t, disk, createState(t, disk), 1)
	file, err := LendSnapshot(l.cfg, 1, 0)
	must(t, err)
	must(t, disk.Remove(snapshot.Path(l.cfg.Dir, 1)))
	if err := l.PatchSnapshot(2, nil); err == nil || !l.Corrupt() {
		t.Fatalf("without a lender: PatchSnapshot = %v, Corrupt = %t, want an error and true", err, l.Corrupt())
	}
	lender := Lender{Snapshot: func(_ raftid.Index, skip int) ([]byte, error) { return file[skip:], nil }}
	if err := l.PatchSnapshot(2, []Lender{lender}); err != nil || l.Corrupt() {
		t.Fatalf("with a lender: PatchSnapshot = %v, Corrupt = %t, want nil and false", err, l.Corrupt())
	}
}

func TestRemovedSnapshotStaysRemovedAfterCrash(t *testing.T) {
	disk := newStateFS(t)
	c := builtGroup(t, disk, disk, 1)
	must(t, c.w.flushNow([]*pb.Message{nil}))
	second := c.firsts()[1]
	must(t, c.log.AddSnapshot(c.snap(second-1)))
	must(t, c.log.PatchSnapshot(second, nil))
	left, err := snapshot.List(disk.CrashClone(0, nil), c.log.cfg.Dir)
	if err != nil || len(left) == 0 || slices.Contains(left, second-1) {
		t.Fatalf("snapshots after a crash = %v, %v; want only those before index %d", left, err, second-1)
	}
}
