//go:build linux

package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/test/internal/smalldisk"
)

// ballastDir has the files that fill a disk.
const ballastDir = "ballast"

// fillBytes takes all free bytes. A further call takes what has been freed since.
func (d *disk) fillBytes() error {
	dir, err := d.makeBallastDir()
	if err != nil {
		return err
	}

	// Allocating most of the space is much faster than writing it.
	const written = 4 << 20
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return err
	}
	if size := int64(stat.Bavail)*int64(stat.Bsize) - written; size > 0 {
		if err := allocate(filepath.Join(dir, rand.Text()), size); err != nil {
			return unlessFull(err)
		}
	}
	return unlessFull(smalldisk.Fill(filepath.Join(dir, "written"), 0))
}

// fillInodes takes all free inodes. A further call takes what has been freed since.
func (d *disk) fillInodes() error {
	dir, err := d.makeBallastDir()
	for err == nil {
		err = os.WriteFile(filepath.Join(dir, rand.Text()), nil, 0o600)
	}
	return unlessFull(err)
}

// free removes all that fills the disk.
func (d *disk) free() error { return os.RemoveAll(d.path(ballastDir)) }

// makeBallastDir returns the directory to fill, once it has made sure that this is on the image.
func (d *disk) makeBallastDir() (string, error) {
	if err := os.MkdirAll(d.path(ballastDir), 0o700); err != nil {
		return "", err
	}
	dir, err := os.Open(d.path(ballastDir))
	if err != nil {
		return "", err
	}
	defer dir.Close()
	return dir.Name(), checkMountedFrom(dir, d.loop.Name())
}

func allocate(name string, size int64) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.Fallocate(int(f.Fd()), 0, 0, size); err != nil {
		return fmt.Errorf("allocate %s: %w", name, err)
	}
	return nil
}

func unlessFull(err error) error {
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return err
}
