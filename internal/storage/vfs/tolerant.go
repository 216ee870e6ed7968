package vfs

import "fmt"

const (
	// PageBytes is the unit in which the kernel reads a file, and in which a read fails.
	PageBytes = 4096
	// maxUnreadablePages is the number of pages of one file that may fail before the disk counts
	// as dead. Each failed read can take seconds.
	maxUnreadablePages = 1024
)

// TolerantFile is a File whose unreadable pages read as zeros, so that a scan can pass them. Zeros may
// look valid, so the reader must ask Unreadable before it trusts any bytes. It is not safe for
// concurrent use.
type TolerantFile struct {
	File
	unreadable map[int64]error // by page number
}

// Tolerate returns a TolerantFile that owns file.
func Tolerate(file File) *TolerantFile {
	return &TolerantFile{File: file, unreadable: map[int64]error{}}
}

// ReadAt implements File. It does not try an unreadable page again.
func (f *TolerantFile) ReadAt(b []byte, off int64) (int, error) {
	if f.Unreadable(off, off+int64(len(b))) == nil {
		if n, err := f.File.ReadAt(b, off); !IsUnreadable(err) {
			return n, err
		}
	}

	for n := 0; n < len(b); {
		at := off + int64(n)
		read, err := f.readInPage(b[n:min(len(b), n+int(PageBytes-at%PageBytes))], at)
		n += read
		if err != nil {
			return n, err
		}
	}
	return len(b), nil
}

// readInPage is ReadAt for bytes of one page.
func (f *TolerantFile) readInPage(b []byte, off int64) (int, error) {
	if page := off / PageBytes; f.unreadable[page] == nil {
		n, err := f.File.ReadAt(b, off)
		if n == len(b) {
			return n, nil
		}
		if !IsUnreadable(err) || len(f.unreadable) == maxUnreadablePages {
			return n, err
		}
		f.unreadable[page] = err
	}

	clear(b)
	return len(b), nil
}

// Unreadable returns the error of the first page with any of the bytes [from, to) that has failed to
// be read, or nil. A nil TolerantFile has no such page.
func (f *TolerantFile) Unreadable(from, to int64) error {
	if f == nil || len(f.unreadable) == 0 || from >= to {
		return nil
	}

	for page := from / PageBytes; page*PageBytes < to; page++ {
		if err := f.unreadable[page]; err != nil {
			return fmt.Errorf("unreadable page at byte %d: %w", page*PageBytes, err)
		}
	}
	return nil
}
