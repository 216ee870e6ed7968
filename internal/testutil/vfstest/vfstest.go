// Package vfstest creates, reads and corrupts the files of a vfs.FS in tests, and observes its
// operations. Every error ends the test.
package vfstest

import (
	"errors"
	"io"
	"io/fs"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// NewDisk returns a disk with a directory that survives a crash.
func NewDisk(t testing.TB, dir string) *memfs.FS {
	t.Helper()
	disk := memfs.New()
	must(t, errors.Join(disk.MkdirAll(dir), disk.SyncDir("/")))
	return disk
}

// Read returns the content of a file.
func Read(t testing.TB, disk vfs.FS, name string) []byte {
	t.Helper()
	file, err := disk.Open(name)
	must(t, err)
	size, err := file.Size()
	must(t, err)

	content := make([]byte, size)
	_, err = io.ReadFull(io.NewSectionReader(file, 0, size), content)
	must(t, errors.Join(err, file.Close()))
	return content
}

// ReadDir returns the content of each file in a directory, by name.
func ReadDir(t testing.TB, disk vfs.FS, dir string) map[string]string {
	t.Helper()
	names, err := disk.List(dir)
	must(t, err)

	files := map[string]string{}
	for _, name := range names {
		files[name] = string(Read(t, disk, filepath.Join(dir, name)))
	}
	return files
}

// Write durably creates or replaces a file.
func Write(t testing.TB, disk vfs.FS, name string, content []byte) {
	t.Helper()
	if err := disk.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		must(t, err)
	}

	file, err := disk.Create(name)
	must(t, err)
	_, err = file.WriteAt(content, 0)
	must(t, errors.Join(err, file.SyncData(), file.Close(), disk.SyncDir(filepath.Dir(name))))
}

// Overwrite changes a part of a file, and does not sync it.
func Overwrite(t testing.TB, disk vfs.FS, name string, at int64, b []byte) {
	t.Helper()
	file, err := disk.Open(name)
	must(t, err)
	_, err = file.WriteAt(b, at)
	must(t, errors.Join(err, file.Close()))
}

// FlipBit flips the lowest bit of a byte of a file, and does not sync it.
func FlipBit(t testing.TB, disk vfs.FS, name string, at int64) {
	t.Helper()
	Overwrite(t, disk, name, at, []byte{Read(t, disk, name)[at] ^ 1})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
