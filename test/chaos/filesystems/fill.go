//go:build linux

package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// ballastDir has the files that fill a disk.
const ballastDir = "ballast"

// fillBytes takes all free bytes. A further call takes what has been freed since.
func (d *disk) fillBytes() error {
	dir, err := d.makeBallastDir()
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, "bytes"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return unlessFull(err)
	}
	defer f.Close()
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}

	// Allocating the space is much faster than writing it.
	for size := int64(diskBytes); size >= blockBytes; {
		switch err := unix.Fallocate(int(f.Fd()), 0, end, size); err {
		case nil:
			end += size
		case unix.ENOSPC:
			size /= 2
		case unix.EINTR:
		default:
			return fmt.Errorf("allocate %s: %w", f.Name(), err)
		}
	}
	return nil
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

func unlessFull(err error) error {
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	return err
}
