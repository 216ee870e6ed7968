package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// SyncDirAndParents makes the entries of dir and of all its ancestors durable.
func SyncDirAndParents(fsys FS, dir string) error {
	for ; ; dir = filepath.Dir(dir) {
		// A directory that this process cannot read was not created for this node.
		if err := fsys.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("sync directory: %w", err)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}
