//go:build linux || darwin

package vfs

import (
	"errors"
	"runtime/debug"
)

// mapper is a File whose start can be mapped into memory. A wrapper that lacks the method sees each
// write of an Overwriter as a WriteAt.
type mapper interface {
	// mapStart returns a shared mapping of the first size bytes, or nil.
	mapStart(size int) []byte
}

func mapStart(f File, size int) []byte {
	if m, ok := f.(mapper); ok {
		return m.mapStart(size)
	}
	return nil
}

func (f *limitedFile) mapStart(size int) (mapped []byte) {
	_ = f.withHandle("map", func(handle File) error {
		mapped = mapStart(handle, size)
		return nil
	})
	return mapped
}

func (f *watchedFile) mapStart(size int) []byte { return mapStart(f.File, size) }
func (f *timedFile) mapStart(size int) []byte   { return mapStart(f.File, size) }

// Overwriter rewrites the first bytes of a file very often, for one caller at a time. Where
// SyncShortcuts holds it stores them in a memory mapping, which needs no system call. As with
// WriteAt, they survive a process crash, and SyncData makes them durable.
type Overwriter struct {
	file   File
	mapped []byte // nil without a mapping
}

// NewOverwriter takes ownership of a file that has at least size bytes.
func NewOverwriter(f File, size int) *Overwriter { return &Overwriter{f, mapStart(f, size)} }

var errMappedWrite = errors.New("write to a mapped file failed")

// Write writes at most the size that NewOverwriter got to the start of the file.
func (o *Overwriter) Write(p []byte) (err error) {
	if o.mapped == nil {
		_, err = o.file.WriteAt(p, 0)
		return err
	}
	// The kernel reports an I/O error or a full disk as a fault.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil {
			err = errMappedWrite
		}
	}()
	copy(o.mapped, p)
	return nil
}

// Close closes the file without syncing it.
func (o *Overwriter) Close() error {
	var err error
	if o.mapped != nil {
		err, o.mapped = unmap(o.mapped), nil
	}
	return errors.Join(err, o.file.Close())
}
