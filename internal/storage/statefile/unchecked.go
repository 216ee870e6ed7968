package statefile

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// When a corrupt WAL is discarded, any Raft group may lose its newest records, and the operator is
// told where each log ends. That is impossible for a group whose files are away. They would look
// intact when they return, so an empty file beside the state file records the possible loss.

const uncheckedPrefix = "unchecked-"

func (f *File) uncheckedPath(g raftid.Group) string {
	return filepath.Join(f.dir, fmt.Sprintf("%s%016x", uncheckedPrefix, uint64(g)))
}

// EndUnchecked reports whether a Raft group may have lost records with a discarded WAL, without the
// operator having seen where its log ends. It must follow VisitKept.
func (f *File) EndUnchecked(g raftid.Group) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Contains(f.unchecked, g)
}

// MarkEndUnchecked durably makes EndUnchecked true.
func (f *File) MarkEndUnchecked(g raftid.Group) error {
	if err := vfs.WriteDurable(f.fs, f.dir, f.uncheckedPath(g), nil); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.unchecked = append(f.unchecked, g)
	return nil
}

// ClearEndUnchecked durably makes EndUnchecked false. It does no I/O if that is so already.
func (f *File) ClearEndUnchecked(g raftid.Group) error {
	if !f.EndUnchecked(g) {
		return nil
	}
	if err := f.syncChange(f.fs.Remove(f.uncheckedPath(g))); err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.unchecked = slices.DeleteFunc(f.unchecked, func(other raftid.Group) bool { return other == g })
	return nil
}
