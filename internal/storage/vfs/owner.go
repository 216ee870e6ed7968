//go:build linux || darwin

package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// InheritingOwner returns the operating system's file system for a command that writes into another
// user's data directory. When the process runs as root, each file that Create or Lock creates gets
// the owner and group of its directory, and is readable and writable by the owner and by every
// class that may write to that directory. It supports one writer per directory at a time.
func InheritingOwner() FS {
	if os.Geteuid() != 0 {
		return osFS{}
	}
	return ownerFS{}
}

type ownerFS struct{ osFS }

// unownedName is the name of a new file until it has its owner, so that a crash never leaves a
// root-owned file under a name that the broker opens.
const unownedName = ".new-file"

func (o ownerFS) Create(name string) (File, error) {
	if err := createOwned(name); err != nil {
		return nil, err
	}
	return openFile(name, os.O_RDWR|syscall.O_NOFOLLOW)
}

func (o ownerFS) Lock(name string) (io.Closer, error) {
	if err := createOwned(name); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	return o.osFS.Lock(name)
}

// createOwned creates an empty file with the owner of its directory, or returns fs.ErrExist.
func createOwned(name string) error {
	if _, err := os.Lstat(name); err == nil {
		return &fs.PathError{Op: "create", Path: name, Err: fs.ErrExist}
	}
	dir, err := os.Stat(filepath.Dir(name))
	if err != nil {
		return err
	}
	unowned := filepath.Join(filepath.Dir(name), unownedName)
	if err := os.Remove(unowned); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(unowned, os.O_RDWR|os.O_CREATE|os.O_EXCL, filePermissions)
	if err != nil {
		return err
	}
	owner := dir.Sys().(*syscall.Stat_t)
	writers := dir.Mode().Perm() & 0o022
	err = errors.Join(f.Chmod(filePermissions|writers|writers<<1), f.Chown(int(owner.Uid), int(owner.Gid)), f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(unowned, name)
	}
	if err != nil {
		return errors.Join(err, os.Remove(unowned))
	}
	return nil
}
