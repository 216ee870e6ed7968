//go:build integration

package nodesim

import (
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The rules of freeing removed files in steps. The disks judge them, and not the brokers.
const (
	shortenedEarly rule = "a removed file was shortened while a reader or a start could find it"
	spaceKept      rule = "the space of a removed file is not freed"
)

// freeSteps is what is counted of that.
const freeSteps = "steps that shortened a removed file"

const (
	// freeUnit makes most files take several steps.
	freeUnit = 1 << 10
	// limitedFreeUnits is how many times larger the steps are on limited disks, whose files have MiBs.
	limitedFreeUnits = 32
	// usualFreeStep is how long such a step takes, so that other things happen in between.
	usualFreeStep = 2 * time.Millisecond
	// freeMax is how long a node may take to free a removed file.
	freeMax = time.Minute
)

// freeUnitOf returns a seed's node.Config.FreeUnitBytes. Every fourth seed frees its files at once,
// because the directory sync before the steps would hide a missing one.
func freeUnitOf(seed uint64) int64 {
	if seed%4 == 2 {
		return 0
	}
	return freeUnit
}

// slowFreeing is a disk that takes time to shorten a removed file.
type slowFreeing struct {
	vfs.FS
	extra *atomic.Int64 // the time beyond usualFreeStep
}

type slowFreeingFile struct {
	vfs.File
	extra *atomic.Int64
}

func (d slowFreeing) Open(name string) (vfs.File, error) {
	file, err := d.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return slowFreeingFile{file, d.extra}, nil
}

func (f slowFreeingFile) Truncate(size int64) error {
	err := f.File.Truncate(size)
	if f.IsOrphan() {
		pause(usualFreeStep + time.Duration(f.extra.Load()))
	}
	return err
}

// checkRemovals judges the disk of a process that has closed its broker.
func (c *cluster) checkRemovals(p *process, disk *memfs.FS) {
	r := disk.Removals()
	c.tally(freeSteps, r.Steps-p.freeStepsBefore)
	if r.Unsafe != nil {
		c.violate(shortenedEarly, "%v: %v", p.host.id, r.Unsafe)
	}
	if p.poweredOn.Load() && r.Open > 0 {
		c.violate(spaceKept, "%v has stopped with %d removed files open", p.host.id, r.Open)
	}
}

// awaitFreed requires that a node frees all files that it has removed so far, within a limit.
func (c *cluster) awaitFreed(id nodeID, limit time.Duration) {
	disk := c.machines[id].disk
	removed := disk.Removals().Total
	for deadline := c.now() + limit; disk.Removals().Freed < removed; pause(100 * time.Millisecond) {
		if c.now() > deadline {
			c.violate(spaceKept, "after %v, %v has the removed files %+v", limit, id, disk.Removals())
			return
		}
	}
}
