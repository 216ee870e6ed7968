//go:build integration

package raftlog

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

func wantSeen(t *testing.T, seen map[string]int, situations ...string) {
	t.Helper()
	t.Log(seen)
	for _, s := range situations {
		if seen[s] == 0 {
			t.Errorf("situation never reached: %s", s)
		}
	}
}

// The machine or the process crashes before each file operation of several groups on one WAL.
// Acknowledged entries survive, and no overwritten or deleted entry returns.
func TestWALSurvivesEveryCrash(t *testing.T) {
	seen := map[string]int{}
	for seed := range *walSeeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := newWALScript(t, seed, seen)
			operations := int(seed)
			c.onOp = func(errfs.Op) error {
				// Frames are reordered for only a few operations, which a stride could miss.
				brief := c.framesReordered() && seen[seenReorderedCrash] == 0
				if operations++; operations%*groupStride != 0 && !brief {
					return nil
				}
				c.countCrash()
				c.checkCrashes()
				c.check(c.mem.CrashClone(c.crashRNG.IntN(101), c.crashRNG), [16]byte{0xff})
				if c.crashRNG.IntN(4) == 0 {
					c.mem.WriteBack(c.crashRNG.IntN(101), c.crashRNG)
				}
				return nil
			}
			c.run(500, func(err error) { t.Fatal(err) })
			c.finish()
		})
	}
	wantSeen(t, seen, seenReplayCrash, seenCheckpointCrash, seenVoidedCrash, seenTornThenCrash, seenReuse, seenErased,
		seenRecreated, seenShared, seenCleanStop, seenInMemory, seenBufferedCrash, seenBufferedCut, seenBufferedRoll,
		seenReorderedCrash, seenPipelined, seenSuspended, seenPartialTurn)
}

// Each operation fails once. The next process finds all acknowledged entries, and continues.
func TestWALSurvivesEveryError(t *testing.T) {
	for i, failure := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(90, syscall.EIO), errfs.ENOSPC, errfs.ShortWrite(90, syscall.ENOSPC)} {
		for n := i % *groupStride; ; n += *groupStride {
			injector := errfs.OnIndex(n, failure)
			c := newWALScript(t, 1, map[string]int{})
			c.onOp = injector.Inject
			c.run(120, func(err error) {
				if !injector.Reached() {
					t.Fatalf("%s: %v", injector, err)
				}
				c.checkCrashes()
			})
			c.finish()
			if !injector.Reached() {
				if n < 100 {
					t.Fatalf("only %d operations", n)
				}
				break
			}
		}
	}
}

// The disk is full for a few operations at a time, as a copy-on-write file system can be even within
// a file. That is never fatal, and the WAL resumes.
func TestWALResumesAfterFullDisk(t *testing.T) {
	seen := map[string]int{}
	for seed := range 3 * *walSeeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := newWALScript(t, seed+1000, seen)
			left := 0
			c.onOp = func(op errfs.Op) error {
				if op.Kind != errfs.OpCreate && op.Kind != errfs.OpWrite && op.Kind != errfs.OpAllocate && (op.Kind != errfs.OpSyncData || !inWAL(op)) {
					return nil
				}
				if left == 0 && c.crashRNG.IntN(30) == 0 {
					left = 1 + c.crashRNG.IntN(2)*c.crashRNG.IntN(8)
				}
				if left == 0 {
					return nil
				}
				if left--; c.crashRNG.IntN(*groupStride) == 0 {
					c.checkCrashes()
				}
				return errfs.ShortWrite(c.crashRNG.IntN(300), syscall.ENOSPC).Inject(op)
			}
			c.run(600, func(err error) {
				if c.fatal != nil || !errors.Is(err, vfs.ErrDiskFull) {
					t.Fatal(err)
				}
			})
			c.finish()
		})
	}
	wantSeen(t, seen, seenReplayFull, seenFrameWriteFull, seenFrameSyncFull, seenLayoutFull, seenParked, seenBufferedFull, seenStranded)
}
