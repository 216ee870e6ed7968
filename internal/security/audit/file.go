package audit

import (
	"os"
	"syscall"
)

// file is the sink for whichever file a path names at the time of a write.
type file struct {
	*os.File
	path string
	info os.FileInfo // of File
}

// open replaces the open file, unless it fails.
func (f *file) open() error {
	// O_NONBLOCK makes a pipe without a reader an error instead of a wait.
	next, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return err
	}
	info, err := next.Stat()
	if err != nil {
		next.Close()
		return err
	}
	if info.Mode().IsRegular() && endsWithinLine(f.path, info.Size()) {
		_, _ = next.WriteString("\n") // a failure shows at the first event
	}
	if f.File != nil {
		f.File.Close()
	}
	f.File, f.info = next, info
	return nil
}

// endsWithinLine reports whether a crash has left an incomplete last line.
func endsWithinLine(path string, size int64) bool {
	r, err := os.Open(path)
	if err != nil {
		return false
	}
	defer r.Close()
	var last [1]byte
	_, err = r.ReadAt(last[:], size-1)
	return err == nil && last[0] != '\n'
}

func (f *file) follow() (fresh bool, err error) {
	if info, err := os.Stat(f.path); err == nil && os.SameFile(info, f.info) {
		return info.Mode().IsRegular() && info.Size() == 0, nil
	}
	err = f.open()
	return err == nil, err
}
