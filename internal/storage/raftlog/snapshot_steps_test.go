package raftlog

import (
	"bytes"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestLargeSnapshotIsSyncedInStepsOnABusyDisk(t *testing.T) {
	pacer := pacing.New(pacing.Config{Now: func() time.Time { return time.Unix(1, 0) }})
	pacer.ObserveSync(pacer.Now())

	for size, inSteps := range map[int]bool{pacing.StepBytes / 2: false, 4 * pacing.StepBytes: true} {
		var syncs errfs.Faults
		syncs.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncData}})
		disk := memfs.New()
		l := &Log{cfg: Config{FS: errfs.Wrap(disk, &syncs), Dir: "/", Pacer: pacer}}

		snap := snapshot.Snapshot{Index: 7, Term: 1, Members: snapshot.Members{Voters: []uint64{1<<32 | 1}}, Body: bytes.Repeat([]byte{1}, size)}
		if err := l.writeSnapshot(snap); err != nil {
			t.Fatal(err)
		}
		if n := syncs.Hits(); inSteps && n < 4 || !inSteps && n != 1 {
			t.Errorf("a snapshot of %d bytes took %d syncs", size, n)
		}

		stored, err := snapshot.Read(disk.CrashClone(0, nil), snapshot.Path("/", snap.Index), l.cfg.Sections)
		if err != nil || !bytes.Equal(stored.Body, snap.Body) {
			t.Errorf("after a power loss, a snapshot of %d bytes has %d: %v", size, len(stored.Body), err)
		}
	}
}
