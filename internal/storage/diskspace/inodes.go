package diskspace

import "github.com/oncemq/oncemq/internal/storage/vfs"

// A file system without free inodes fails the creation of a file with ENOSPC, like one without free
// blocks. The node treats both alike, but its operator must do different things.

const (
	// scarceInodes is the number of free inodes below which their lack explains a failed write. An
	// operation that creates several files frees some of them again when it fails.
	scarceInodes = 16
	// scarceBytes is the free space below which the number of free inodes means nothing. XFS makes
	// inodes from free blocks, so a full disk reports none.
	scarceBytes = 1 << 20

	// InodeAdvice says how to free inodes. Deleting records frees none, because it first creates files.
	InodeAdvice = "delete other files on that file system, run `oncemq topic delete`, or enlarge the file system"
)

// LacksInodes reports whether the file system of dir has no inodes left. Call it only after a write
// has failed for lack of space, because some network file systems always report that.
func LacksInodes(fsys vfs.FS, dir string) bool {
	inodes, err := fsys.FreeInodes(dir)
	if err != nil || inodes >= scarceInodes {
		return false
	}
	free, _, err := fsys.Space(dir)
	return err == nil && free >= scarceBytes
}

// OutOfInodes reports whether a write has failed for lack of inodes, and they are still lacking. The
// disk need not be Full, because an append takes no inode. It does not block.
func (m *Monitor) OutOfInodes() bool { return m.outOfInodes.Load() }

// updateInodes updates OutOfInodes. failing means that writes fail for lack of space.
func (m *Monitor) updateInodes(failing bool) {
	was := m.outOfInodes.Load()
	out := (was || failing) && LacksInodes(m.cfg.FS, m.cfg.Dir)
	m.outOfInodes.Store(out)

	switch {
	case out && !was:
		m.cfg.Logger.Error("out of inodes; no file can be created", "dir", m.cfg.Dir, "advice", InodeAdvice)
	case was && !out:
		m.cfg.Logger.Info("no longer out of inodes", "dir", m.cfg.Dir)
	}
}
