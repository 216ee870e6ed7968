//go:build integration

package raftlog

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Each operation fails once while a replica follows changing leaders.
func TestFollowerSurvivesEveryError(t *testing.T) {
	failEachOperation(t, followUntilError)
}

func followUntilError(t *testing.T, injector *errfs.Index, wal bool) {
	t.Helper()
	mem := newStateFS(t)
	c := newFollowerScript(t, 4, mem, errfs.Wrap(mem, injector))
	c.wal = wal
	err := c.open(boot1)
	for range 40 {
		if err != nil {
			break
		}
		err = c.step(boot1)
	}
	if err != nil && !injector.Reached() {
		t.Fatalf("%s: %v", injector, err)
	}
	for _, percent := range []int{0, c.crashRNG.IntN(101)} {
		c.checkDisk(t, mem.CrashClone(percent, c.crashRNG), boot2)
	}
	c.checkDisk(t, mem.KillClone(), boot1)
}

// The process crashes during a truncation or install, and the machine crashes while the next
// process resumes it.
func TestFollowerSurvivesCrashWhileResumingIntent(t *testing.T) {
	seen := map[statefile.IntentKind]int{}
	for seed := range uint64(*groupSeeds) {
		mem := newStateFS(t)
		var c *followerScript
		c = newFollowerScript(t, seed+50, mem, errfs.Wrap(mem, hook(func(op errfs.Op) {
			if c == nil || !c.writing || !strings.HasPrefix(op.Path, "groups/") || c.crashRNG.IntN(40) != 0 {
				return
			}
			if active, pending := resumeWithCrashes(t, c, mem.KillClone()); pending {
				seen[active]++
			}
		})))
		c.wal = seed%2 == 0
		must(t, c.open(boot1))
		for range 40 {
			must(t, c.step(boot1))
		}
		must(t, c.close())
	}
	if len(seen) != 2 {
		t.Fatalf("resumed intents = %v, want truncate and install", seen)
	}
}

// resumeWithCrashes opens a group, simulates crashes before each modifying operation, and returns
// the intent that was pending.
func resumeWithCrashes(t *testing.T, c *followerScript, disk *memfs.FS) (statefile.IntentKind, bool) {
	t.Helper()
	checking := false
	cfg := c.cfg
	cfg.FS = errfs.Wrap(disk, hook(func(op errfs.Op) {
		if checking || op.Kind == errfs.OpRead || op.Kind == errfs.OpSize || op.Kind == errfs.OpList {
			return
		}
		checking = true
		for _, percent := range []int{0, c.crashRNG.IntN(101)} {
			c.checkDisk(t, disk.CrashClone(percent, c.crashRNG), boot2)
		}
		c.checkDisk(t, disk.KillClone(), boot1)
		checking = false
	}))
	state, report, err := openReplayed(cfg.FS, boot1)
	must(t, err)
	active, pending := state.Pending(1)
	cfg.State, cfg.SameBoot = state, report.SameBoot
	names := map[statefile.IntentKind]string{statefile.IntentTruncate: "truncate", statefile.IntentInstall: "install"}
	if i := InspectForTest(cfg); i.Err != nil || i.Salvageable || i.PendingIntent != names[active.Kind] {
		t.Fatalf("Inspect = %+v, want only the pending intent", i)
	}
	l, _, err := OpenGroup(cfg)
	must(t, err)
	must(t, l.Close())
	must(t, state.Close())
	return active.Kind, pending
}
