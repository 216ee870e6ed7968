package raftlog

import (
	"errors"
	"flag"
	"fmt"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

var (
	groupSeeds  = flag.Int("group.seeds", 3, "number of random scripts in the group crash and fault tests")
	groupStride = flag.Int("group.stride", 13, "crash or fail at every nth operation of a script; 1 tries each")
)

// withWAL reports whether the run that fails operation n with the ith error has a WAL. Every other
// run has, and so has each operation with every other error.
func withWAL(i, n int) bool { return (i + n / *groupStride)%2 == 0 }

// The machine or the process crashes before each file operation of a random script.
func TestGroupSurvivesEveryCrash(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(*groupSeeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			mem := newStateFS(t)
			var c *groupScript
			operations := int(seed)
			crashCheck := func(op errfs.Op) {
				operations++
				if c.log == nil || operations%*groupStride != 0 {
					return
				}
				for _, percent := range []int{0, 100, c.crashRNG.IntN(101)} {
					c.checkDisk(t, mem.CrashClone(percent, c.crashRNG), boot2)
				}
				c.checkDisk(t, mem.KillClone(), boot1)
				if c.crashRNG.IntN(4) == 0 {
					mem.WriteBack(c.crashRNG.IntN(101), c.crashRNG)
				}
			}
			c = newGroupScript(t, seed, mem, errfs.Wrap(mem, hook(crashCheck)))
			c.wal = seed%2 == 0
			must(t, c.open(boot1))
			for range 40 {
				must(t, c.step(boot1))
			}
			must(t, c.close())
			c.checkDisk(t, mem.CrashClone(0, nil), boot2)
			seen["dropped"] = seen["dropped"] || c.dropped > 2
			seen["snapshotted"] = seen["snapshotted"] || len(c.snapshotted) > 2
		})
	}
	if len(seen) != 2 {
		t.Fatalf("script coverage = %v, want drops and snapshots", seen)
	}
}

// Each operation of a script fails once. A non-fatal failure can be retried; after a fatal one the
// next process finds all acknowledged entries.
func TestGroupSurvivesEveryError(t *testing.T) {
	failEachOperation(t, groupUntilError)
}

// failEachOperation calls run with injectors that each fail one operation of a script.
func failEachOperation(t *testing.T, run func(t *testing.T, injector *errfs.Index, wal bool)) {
	for i, failure := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(90, syscall.EIO), errfs.ENOSPC, errfs.ShortWrite(90, syscall.ENOSPC)} {
		for n := i % *groupStride; ; n += *groupStride {
			injector := errfs.OnIndex(n, failure)
			run(t, injector, withWAL(i, n))
			if !injector.Reached() {
				if n < 100 {
					t.Fatalf("only %d operations", n)
				}
				break
			}
		}
	}
}

func groupUntilError(t *testing.T, injector *errfs.Index, wal bool) {
	t.Helper()
	mem := newStateFS(t)
	c := newGroupScript(t, 2, mem, errfs.Wrap(mem, injector))
	c.wal = wal
	err := c.open(boot1)
	for range 25 {
		if err != nil {
			break
		}
		if err = c.step(boot1); err != nil && injector.Reached() && !errors.Is(err, vfs.ErrSync) {
			// AddSnapshot and DropBefore resume where they stopped.
			if c.first > c.dropped {
				must(t, c.log.DropBefore(c.first))
				c.dropped = c.first
			}
		}
	}
	if err != nil && !injector.Reached() {
		t.Fatalf("%s: %v", injector, err)
	}
	for _, percent := range []int{0, c.crashRNG.IntN(101)} {
		c.checkDisk(t, mem.CrashClone(percent, c.crashRNG), boot2)
	}
	c.checkDisk(t, mem.KillClone(), boot1)
}
