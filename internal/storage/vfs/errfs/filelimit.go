package errfs

import (
	"io/fs"
	"sync"
	"syscall"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// FileLimit is a file system with a limit on open files, like a process with a low rlimit. Opening
// more fails with EMFILE.
type FileLimit struct {
	vfs.FS
	max int

	mu         sync.Mutex
	open, peak int
}

// NewFileLimit returns a file system on inner that allows at most max open files.
func NewFileLimit(inner vfs.FS, max int) *FileLimit { return &FileLimit{FS: inner, max: max} }

// Open implements vfs.FS.
func (s *FileLimit) Open(name string) (vfs.File, error) { return s.file(name, s.FS.Open) }

// Create implements vfs.FS.
func (s *FileLimit) Create(name string) (vfs.File, error) { return s.file(name, s.FS.Create) }

// Files returns the current and the peak number of open files.
func (s *FileLimit) Files() (now, peak int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.open, s.peak
}

func (s *FileLimit) file(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == s.max {
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EMFILE}
	}
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	s.open++
	s.peak = max(s.peak, s.open)
	return &countedFile{f, s}, nil
}

type countedFile struct {
	vfs.File
	fs *FileLimit
}

func (f *countedFile) Close() error {
	f.fs.mu.Lock()
	f.fs.open--
	f.fs.mu.Unlock()
	return f.File.Close()
}
