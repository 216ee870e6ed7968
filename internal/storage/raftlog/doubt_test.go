package raftlog

import (
	"testing"

	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// doubtAfter returns the doubt with which group 1 opens on a disk.
func doubtAfter(t *testing.T, disk *memfs.FS, boot [16]byte) statefile.Doubt {
	t.Helper()
	state, _, err := openReplayed(disk, boot)
	must(t, err)
	must(t, state.BeginRun(true))
	recorded, _ := state.Group(1)
	return recorded.Doubt
}

func TestOnlyPowerLossCausesDoubt(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	want := func(what string, disk *memfs.FS, boot [16]byte, unproven bool) {
		t.Helper()
		if got := doubtAfter(t, disk, boot); got != (statefile.Doubt{Unproven: unproven}) {
			t.Errorf("%s: doubt = %+v, want unproven: %t", what, got, unproven)
		}
	}
	want("process crash", n.mem.KillClone(), boot1, false)
	want("power loss", n.mem.CrashClone(0, nil), boot2, true)
	must(t, n.stop())
	want("reboot after a clean stop", n.mem.CrashClone(0, nil), boot2, false)
	must(t, n.start(0, WALConfig{}))
	want("power loss after the next start", n.mem.CrashClone(0, nil), boot2, true)
}

// Wherever the start after a power loss crashes, and however it ends, the doubt stays until it is
// withdrawn.
func TestDoubtOutlastsRestarts(t *testing.T) {
	disk := startedWALNode(t, 1, 1<<20).mem.CrashClone(0, nil)
	check := func(errfs.Op) error {
		for _, crashed := range []*memfs.FS{disk.KillClone(), disk.CrashClone(0, nil)} {
			if !doubtAfter(t, crashed, boot2).Unproven {
				t.Fatal("the doubt is gone")
			}
		}
		return nil
	}
	state, _, err := openReplayed(errfs.Wrap(disk, injectEachIf(check)), boot2)
	must(t, err)
	must(t, state.BeginRun(true))
	must(t, state.FinishRecovery())
	NewFlushers(0, state, Events{}).Close()
	must(t, state.Close())
	must(t, check(errfs.Op{}))
}

func TestDoubtIsRecordedForItsReplicaOnly(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	g, lost := n.groups[0], statefile.Doubt{Missing: 9, Term: 3}
	g.w.SetDoubt(lost)
	n.flushers.WriteRecoveryPoints()
	forceRewrite(t, n.mem, n.state)
	if got := doubtAfter(t, n.mem.KillClone(), boot1); got != lost {
		t.Errorf("doubt = %+v, want %+v", got, lost)
	}
	old := g.w
	must(t, g.close())
	g.changing = true
	must(t, g.open())
	old.SetDoubt(lost)
	n.flushers.WriteRecoveryPoints()
	if got := g.log.Doubt(); got != (statefile.Doubt{}) {
		t.Errorf("the next replica has the doubt %+v", got)
	}
}
