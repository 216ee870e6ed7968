package raftlog

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// The machine or the process crashes before each file operation while a replica follows changing
// leaders. Acknowledged entries survive, and overwritten ones never reappear after newer ones.
func TestFollowerSurvivesEveryCrash(t *testing.T) {
	var installs, cuts, repeats, dropped int
	removes := func(op errfs.Op) bool {
		return strings.HasPrefix(op.Path, "groups/") &&
			(op.Kind == errfs.OpTruncate || op.Kind == errfs.OpRemove || op.Kind == errfs.OpSyncDir)
	}
	for seed := range uint64(*groupSeeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			mem := newStateFS(t)
			var c *followerScript
			operations := int(seed)
			c = newFollowerScript(t, seed, mem, errfs.Wrap(mem, hook(func(op errfs.Op) {
				operations++
				if c == nil || c.log == nil {
					return
				}
				if c.writing && removes(op) && c.crashRNG.IntN(2) == 0 {
					// the recorder may run at any moment
					must(t, c.flush.recorder.write())
				}
				if operations%*groupStride != 0 {
					return
				}
				for _, percent := range []int{0, 100, c.crashRNG.IntN(101)} {
					c.checkDisk(t, mem.CrashClone(percent, c.crashRNG), boot2)
				}
				c.checkDisk(t, mem.KillClone(), boot1)
				if c.crashRNG.IntN(4) == 0 {
					mem.WriteBack(c.crashRNG.IntN(101), c.crashRNG)
				}
			})))
			c.wal = seed%2 == 0
			must(t, c.open(boot1))
			for range 60 {
				must(t, c.step(boot1))
			}
			must(t, c.close())
			c.checkDisk(t, mem.CrashClone(0, nil), boot2)
			installs, cuts, repeats, dropped = installs+c.installs, cuts+c.cuts, repeats+c.repeats, dropped+int(c.dropped)
		})
	}
	if installs == 0 || cuts == 0 || repeats == 0 || dropped == 0 {
		t.Fatalf("%d installs, %d truncations, %d restored suffixes, dropped up to %d; want none to be 0", installs, cuts, repeats, dropped)
	}
}

// Snapshots are written and segments dropped in the background during an install.
func TestInstallRacesWithBackgroundSnapshots(t *testing.T) {
	for seed := range uint64(20) {
		mem := newStateFS(t)
		c := newFollowerScript(t, seed+90, mem, mem)
		must(t, c.open(boot1))
		for len(c.log.Segments().Segments()) < 4 {
			must(t, c.write())
		}
		c.applied = c.now.last()
		c.log.Applied(c.applied)
		var snapshots []snapshot.Snapshot
		for _, s := range c.log.Segments().Segments()[1:] {
			snapshots = append(snapshots, c.snap(c.now, s.First-1))
		}
		var background sync.WaitGroup
		background.Go(func() {
			for _, b := range snapshots {
				if err := c.log.AddSnapshot(b); err != nil {
					t.Error(err)
				}
			}
		})
		background.Go(func() {
			for _, b := range snapshots {
				if err := c.log.DropBefore(b.Index + 1); err != nil && !strings.Contains(err.Error(), "no snapshot") {
					t.Error(err)
				}
			}
		})
		installed := c.snapshot(c.applied)
		c.submit(installed.ToRaft(), nil)
		for c.flush.Step() {
		}
		c.log.Restored(installed)
		background.Wait()
		first, err := c.log.FirstIndex()
		if must(t, err); raftid.Index(first) != installed.Index+1 || c.log.Segments().FirstIndex() != installed.Index+1 {
			t.Fatalf("FirstIndex = %d, of the segments %d; want the index after the snapshot", first, c.log.Segments().FirstIndex())
		}
		c.possible = []possible{{c.now, c.now.last()}}
		must(t, c.close())
		c.checkDisk(t, mem.CrashClone(0, nil), boot2)
	}
}
