package seglog

import (
	"errors"
	"io"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Overlay returns a view of fsys in which the segments of one log read as they would after Restore.
// runs holds the runs of each segment by its first index. The view is only for reading.
func Overlay(fsys vfs.FS, runs map[Index][]StoredRun) vfs.FS { return overlayFS{fsys, runs} }

type overlayFS struct {
	vfs.FS
	runs map[Index][]StoredRun
}

func (o overlayFS) Open(name string) (vfs.File, error) {
	file, err := o.FS.Open(name)
	if first, ok := parseName(filepath.Base(name), logSuffix); ok && err == nil && len(o.runs[first]) > 0 {
		file = overlayFile{file, o.runs[first]}
	}
	return file, err
}

type overlayFile struct {
	vfs.File
	runs []StoredRun
}

func (r StoredRun) end() int64 { return r.Position + int64(len(r.Bytes)) }

func (f overlayFile) Size() (int64, error) {
	size, err := f.File.Size()
	for _, run := range f.runs {
		size = max(size, run.end())
	}
	return size, err
}

func (f overlayFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	clear(p[n:]) // a write beyond the end of a file leaves a hole
	for _, run := range f.runs {
		end := min(run.end(), off+int64(len(p)))
		if from := max(run.Position, off); from < end {
			copy(p[from-off:], run.Bytes[from-run.Position:])
		}
		n = max(n, int(end-off))
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
