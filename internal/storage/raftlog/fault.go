package raftlog

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// ErrUnwritable is wrapped by the error of a Writer if the disk has failed on one of its group's files
// in a way that OpenGroup would not notice. IsCorruption is true for that error.
var ErrUnwritable = errors.New("replica cannot write its files")

// Blame returns a *seglog.CorruptionError in place of err if Isolated is set, and the disk has
// failed on one of the group's own files. It returns any other error unchanged.
//
// The result is no vfs.ErrSync. The caller must not use the log again before another OpenGroup, which
// writes and syncs all that the recovery point does not cover, as after a restart.
func (c Config) Blame(err error) error {
	fault := vfs.AsFault(err)
	if !c.Isolated || fault == nil || IsCorruption(err) {
		return err
	}

	group := c.Identity.Group
	if fault.Path != c.Dir && filepath.Dir(fault.Path) != c.Dir && fault.Path != c.State.KeptPath(group) {
		return err
	}
	return seglog.CorruptionOf(fault)
}

// isolate turns the error of a flush into the group's corruption if ending the process would not help.
//
// A failed write or fsync normally ends the process. The next start writes the same bytes again, and
// keeps the replica offline if that fails too. But a start repeats neither a write that has left
// nothing behind nor the creation of a file. The process would then exit again and again: at the
// replica's first append, or at each attempt to begin a segment. Neither endangers an acknowledged
// entry, because none is only in the WAL before the first append, and the segment can still be synced
// after another file has failed to open.
func (w *Writer) isolate(err error) error {
	fault := vfs.AsFault(err)
	if fault == nil || !isFatal(err) {
		return err
	}

	lacksFile := (fault.Op == "create" || fault.Op == "open") && !errors.Is(err, vfs.ErrSync)
	if w.hasAppended.Load() && !lacksFile {
		return err
	}

	blamed := w.log.cfg.Blame(err)
	if !IsCorruption(blamed) || seglog.IsIndexName(fault.Path) { // OpenGroup replaces an index
		return blamed
	}
	return fmt.Errorf("%w: %w", ErrUnwritable, blamed)
}
