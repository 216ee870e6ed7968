//go:build integration || race

package raftlog

import (
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// An install hits a full disk at each operation, and snapshots are written and segments dropped
// before the retry. From its intent on, the received snapshot survives any crash.
func TestParkedInstallSurvivesBackgroundSnapshots(t *testing.T) {
	for seed := range uint64(4) {
		for n := 0; ; n++ {
			injector := errfs.OnIndex(n, errfs.ENOSPC)
			p := newParkedInstall(t, seed+7, mayNeedSpace{exceptSyncMark{injector}})
			p.onFull = func() {
				p.runBackgroundWork(t, int(seed))
				p.checkDisk(t, p.mem.KillClone(), boot1)
				for _, percent := range []int{0, 100, p.crashRNG.IntN(101)} {
					p.checkDisk(t, p.mem.CrashClone(percent, p.crashRNG), boot2)
				}
			}
			p.install(t)
			if !injector.Reached() {
				if n < 8 {
					t.Fatalf("only %d operations", n)
				}
				break
			}
			if p.full == 0 {
				t.Fatalf("%s: the writer was not parked", injector)
			}
		}
	}
}
