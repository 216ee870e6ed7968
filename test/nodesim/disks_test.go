//go:build integration

package nodesim

import (
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// diskFilled is the rule of limited disks. The clients write too little to fill one, so only a copy
// can break it.
const diskFilled rule = "the cluster took a node to its low-water mark"

const (
	// roomyDisk is a size that no episode fills.
	roomyDisk = 128 << 20
	// systemBytes are taken on each limited disk from the start, and left out of all other sizes. The
	// copy margin is a part of the whole disk, and must exceed what the clients write in an
	// episode.
	systemBytes = 16 << 20
	// drillLowWater is disk.low.water.bytes on limited disks.
	drillLowWater = 512 << 10
	// lowSpaceWarning is what a node logs at its low-water mark.
	lowSpaceWarning = "disk space low; rejecting new batches"
	// foreignFile belongs to another program on a node's disk.
	foreignFile = "/foreign"
)

func (c *cluster) newDisk() *memfs.FS {
	disk := memfs.New()
	if c.diskBytes == 0 {
		return disk
	}

	disk.SetCapacity(systemBytes + c.diskBytes)
	file, err := disk.Create("/system")
	if err == nil {
		err = errors.Join(file.Allocate(systemBytes), file.SyncData(), file.Close(), disk.SyncDir("/"))
	}
	if err != nil {
		c.fail("prepare a disk: %v", err)
	}
	return disk
}

func spaceOf(disk *memfs.FS) (free, used int64) {
	free, total, _ := disk.Space("/") // the root always exists
	return free, total - free - systemBytes
}

// checkWarning reports a node that rejects batches although no other program has filled its disk. A
// node does so just before its writes reach the low-water mark, which a gauge does not see.
func (c *cluster) checkWarning(id nodeID, m *machine, message string) {
	if c.diskBytes > 0 && message == lowSpaceWarning && !m.filled.Load() {
		c.violate(diskFilled, "%v logs %q", id, message)
	}
}

// gauge checks the free space before each disk operation of a process, so that it also sees a
// shortage that the broker ends at once.
type gauge struct {
	cluster *cluster
	machine *machine
	process *process
	disk    *memfs.FS
}

// withGauge returns the disk for a new process.
func (c *cluster) withGauge(m *machine, p *process) vfs.FS {
	var disk vfs.FS = slowFreeing{m.disk, &m.freeStepExtra}
	if c.diskBytes == 0 {
		return disk
	}

	// Write buffers reserve up to 256 KiB for each partition, which is out of scale on these disks. A
	// broker has no buffers on a file system that cannot reserve space.
	disk = errfs.Wrap(disk, errfs.PathSuffix(".log", errfs.On(errfs.OpAllocate, errfs.Fail(errors.ErrUnsupported))))
	return errfs.Wrap(disk, &gauge{cluster: c, machine: m, process: p, disk: m.disk})
}

func (g *gauge) Inject(op errfs.Op) error {
	// The other program may begin or end during the measurement.
	excused := g.machine.filled.Load()
	free, used := spaceOf(g.disk)
	excused = excused || g.machine.filled.Load() || !g.process.poweredOn.Load()

	if free < drillLowWater && !excused {
		g.cluster.violate(diskFilled, "%v has %d of %d bytes free before %s %s", g.process.host.id, free, free+used, op.Kind, op.Path)
	}
	return nil
}

func (*gauge) String() string { return "gauge" }

func (s *drill) usedBytes(id nodeID) int64 {
	_, used := spaceOf(s.machines[id].disk)
	return used
}

func (s *drill) resizeDisk(id nodeID, bytes int64) {
	s.note("the disk of %v has %d bytes, of which %d are used", id, bytes, s.usedBytes(id))
	s.machines[id].disk.SetCapacity(systemBytes + bytes)
}

// limitDisks gives each disk the size at which it is used to a percentage. A disk that is nearly
// empty keeps some room for the clients.
func (s *drill) limitDisks(percent int64) {
	const usedMin = 3 << 20
	s.shrinkDisks(func(used int64) int64 { return max(used, usedMin) * 100 / percent })
}

// shrinkDisks gives each disk a size that depends on its use. No real disk loses most of its space
// in an instant, so compaction pauses until the nodes have noticed.
func (s *drill) shrinkDisks(size func(used int64) int64) {
	s.alter(allBrokers, "log.cleaner.threads", "0")
	pause(2 * time.Second)

	for _, id := range s.members {
		s.awaitFreed(id, freeMax)
		s.resizeDisk(id, size(s.usedBytes(id)))
	}

	pause(time.Second)
	s.alter(allBrokers, "log.cleaner.threads", "1")
}

func (s *drill) enlargeDisks() {
	for _, id := range s.members {
		s.resizeDisk(id, roomyDisk)
	}
}

// occupy has another program write to a disk until at most some bytes are free. It returns a
// function that deletes the program's file.
func (s *drill) occupy(id nodeID, leave int64) (release func()) {
	const stepBytes, stepPause = 256 << 10, 50 * time.Millisecond

	m := s.machines[id]
	s.note("another program fills the disk of %v until %d bytes are free", id, leave)
	m.filled.Store(leave < drillLowWater)
	file, err := m.disk.Create(foreignFile)
	if err != nil {
		s.fail("create a file on %v: %v", id, err)
		return func() {}
	}

	var size int64
	for free, _ := spaceOf(m.disk); free > leave; free, _ = spaceOf(m.disk) {
		// An allocation fails if the broker has just taken the space.
		if larger := size + min(stepBytes, free-leave); file.Allocate(larger) == nil {
			size = larger
		}
		pause(stepPause)
	}
	err = errors.Join(file.SyncData(), file.Close(), m.disk.SyncDir("/"))

	return func() {
		s.note("the other program frees its space on %v", id)
		if err := errors.Join(err, m.disk.Remove(foreignFile), m.disk.SyncDir("/")); err != nil {
			s.fail("write and delete a file on %v: %v", id, err)
		}
		m.filled.Store(false)
	}
}
