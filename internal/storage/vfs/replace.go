package vfs

import (
	"errors"
	"io/fs"
)

// ReplaceFile creates a file or replaces its content atomically, by way of the file name + ".tmp".
// Until the caller syncs the directory, a power loss may bring back the previous content.
func ReplaceFile(fsys FS, name string, content []byte) error {
	temporary := name + ".tmp"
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
