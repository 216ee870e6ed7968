package raftlog

import (
	"errors"
	"flag"
	"fmt"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

var walSeeds = flag.Uint64("wal.seeds", 3, "number of random scripts in the WAL crash and fault tests")

// Syncs fail at random and lose their pages, which stay readable until the machine crashes.
func TestWALSurvivesFailedSyncs(t *testing.T) {
	exits := 0
	for seed := range 2 * *walSeeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := newWALScript(t, seed+2000, map[string]int{})
			c.onOp = func(op errfs.Op) error {
				if op.Kind == errfs.OpSyncData && c.crashRNG.IntN(30) == 0 {
					c.faults++
					c.mem.FailSync(syscall.EIO)
				}
				return nil
			}
			c.run(500, func(err error) {
				if exits++; !errors.Is(err, syscall.EIO) {
					t.Fatal(err)
				}
				c.checkCrashes()
			})
			c.finish()
		})
	}
	if exits < 10 {
		t.Fatalf("%d failed syncs ended a process, want at least 10", exits)
	}
}
