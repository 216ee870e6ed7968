package vfs

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// TemporarySuffix ends the name of a file until it is complete.
const TemporarySuffix = ".tmp"

// ReplaceFile creates a file or replaces its content atomically, by way of the file name + ".tmp".
// Until the caller syncs the directory, a power loss may bring back the previous content.
func ReplaceFile(fsys FS, name string, content []byte) error {
	temporary := name + TemporarySuffix
	if err := fsys.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	file, err := fsys.Create(temporary)
	if err != nil {
		return err
	}
	if _, err = file.WriteAt(content, 0); err == nil {
		err = file.SyncData()
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	return fsys.Rename(temporary, name)
}

// SyncDirAndParents makes the entries of dir and of all its ancestors durable. It skips an ancestor
// that this process cannot open, or whose file system cannot sync directories, such as squashfs.
// Such an ancestor was not created together with dir.
func SyncDirAndParents(fsys FS, dir string) error {
	for ancestor := false; ; dir, ancestor = filepath.Dir(dir), true {
		if err := fsys.SyncDir(dir); err != nil && (!ancestor || !isUnsyncable(err)) {
			return fmt.Errorf("sync directory: %w", err)
		}
		if dir == filepath.Dir(dir) {
			return nil
		}
	}
}

// CreateDurable atomically and durably creates the file name in dir, replacing any existing file
// and leftovers of an earlier attempt. After ErrDiskFull nothing has changed. ErrSync means that
// the directory sync failed, and no later sync can tell what is on disk. The caller must close the
// file.
func CreateDurable(fsys FS, dir, name string, content []byte) (File, error) {
	temporary := name + TemporarySuffix
	if err := fsys.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	file, err := fsys.Create(temporary)
	if err != nil {
		return nil, WrapDiskFull(err)
	}
	err = file.WriteVAt([][]byte{content}, 0)
	if err == nil {
		err = file.SyncData()
	}
	if err == nil {
		err = fsys.Rename(temporary, name)
	}
	if err != nil {
		// The file is not in use yet, so a sync that runs out of space is no worse than such a
		// write. On a full disk free the space now; otherwise the next attempt removes the file.
		err = errors.Join(WrapDiskFull(err), file.Close())
		if errors.Is(err, ErrDiskFull) {
			err = errors.Join(err, fsys.Remove(temporary))
		}
		return nil, err
	}
	if err := fsys.SyncDir(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("%w: %w", ErrSync, err), file.Close())
	}
	return file, nil
}

// WriteDurable is CreateDurable for a file that need not stay open.
func WriteDurable(fsys FS, dir, name string, content []byte) error {
	file, err := CreateDurable(fsys, dir, name, content)
	if err != nil {
		return err
	}
	return file.Close()
}

// A BulkSyncer is an FS that may be able to sync a whole file system in one call.
type BulkSyncer interface {
	// BulkSync returns a function that does what File.SyncData and FS.SyncDir would do for every
	// file and directory on the file system of dir, or nil if that file system cannot. The function
	// also waits for the writes of other programs, so it pays only for many files at once. It
	// must be called exactly once, and reports the write errors since the call of BulkSync.
	BulkSync(dir string) func() error
}

// BulkSync is BulkSyncer.BulkSync for any FS. A wrapper from another package hides the BulkSyncer
// inside it, since it may need to see each sync.
func BulkSync(fsys FS, dir string) func() error {
	switch f := fsys.(type) {
	case BulkSyncer:
		return f.BulkSync(dir)
	case *limitedFS:
		return BulkSync(f.FS, dir)
	case *ReadWatch:
		return BulkSync(f.FS, dir)
	case *timed:
		return BulkSync(f.FS, dir)
	}
	return nil
}
