package seglog

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Stored appends to dst the bytes that the last Append wrote for entries, all of which must be in
// the active segment. They end at End, and are valid until the data of entries changes.
// Only the appender may call it.
func (l *Log) Stored(dst [][]byte, entries []Entry) [][]byte {
	s := l.active()
	first := len(s.records) - len(entries)
	bufs := l.buffersOf(entries, s.records[first:], s.first+raftid.Index(first))
	defer clear(bufs)        // the batches belong to the caller
	l.appender.headers = nil // the next Append must not overwrite these frame headers
	return append(dst, bufs...)
}

// SegmentPath returns the name of the segment that starts at first in a log's directory.
func SegmentPath(dir string, first raftid.Index) string { return segmentName(dir, first, logSuffix) }

// Header says which segment of which log a file holds, whatever the file's name.
type Header struct {
	Identity
	First raftid.Index
}

// ReadHeader returns the header of the segment file name, and the file's size in bytes. The header
// is zero if it is unreadable or corrupt, which Open reports.
func ReadHeader(fsys vfs.FS, name string) (_ Header, size int64, _ error) {
	file, err := fsys.Open(name)
	if err != nil {
		return Header{}, 0, err
	}

	header := make([]byte, headerSize)
	n, _ := file.ReadAt(header, 0)
	id, start, _ := parseHeader(header[:n])

	size, err = file.Size()
	return Header{Identity: id, First: start.index}, size, errors.Join(err, file.Close())
}

// Restore writes bytes that Stored has returned back to their position in the segment file name,
// whose log is not open, and makes them durable. It returns fs.ErrNotExist if the file is missing.
// If an unreadable page keeps some of them from being written, it restores the others and then
// returns that error.
func Restore(fsys vfs.FS, name string, runs []StoredRun) error {
	file, err := fsys.Open(name)
	if err != nil {
		return fmt.Errorf("restore segment: %w", err)
	}

	var fault error
	for i := 0; i < len(runs) && err == nil; i++ {
		if _, err = file.WriteAt(runs[i].Bytes, runs[i].Position); vfs.IsUnreadable(err) {
			err = runs[i].writeAligned(file)
		}
		if vfs.IsUnreadable(err) {
			fault, err = err, nil
		}
	}
	if err == nil {
		err = (&segment{file: file}).sync()
	}

	if err = errors.Join(cmp.Or(err, fault), file.Close()); err != nil {
		return fmt.Errorf("restore segment: %w", err)
	}
	return nil
}

// StoredRun is consecutive bytes of a segment.
type StoredRun struct {
	Position int64
	Bytes    []byte
}

func (r StoredRun) end() int64 { return r.Position + int64(len(r.Bytes)) }

// wholePages returns the byte range of the pages that the run replaces in a file of some size. The
// file's last page counts if the run reaches its end. If there are none, the range is at the run's end.
func (r StoredRun) wholePages(size int64) (from, to int64) {
	from, to = pageStart(r.Position+pageBytes-1), pageStart(r.end())
	if r.end() >= size {
		to = pageStart(r.end() + pageBytes - 1)
	}

	if from >= to {
		return r.end(), r.end()
	}
	return from, to
}

func pageStart(position int64) int64 { return position - position%pageBytes }

// writeAligned writes the run's whole pages apart from the bytes around them. Writing a part of an
// unreadable page fails, because the kernel must read the rest.
func (r StoredRun) writeAligned(file vfs.File) error {
	size, err := file.Size()
	if err != nil {
		return err
	}
	from, to := r.wholePages(size)
	padding := max(to-r.end(), 0)
	padded := slices.Concat(r.Bytes, make([]byte, padding))

	write := func(from, to int64) error {
		_, err := file.WriteAt(padded[from-r.Position:to-r.Position], from)
		return err
	}
	err = cmp.Or(write(r.Position, from), write(from, to), write(to, r.end()+padding))
	if padding > 0 {
		err = cmp.Or(err, file.Truncate(r.end()))
	}
	return err
}

// Overlay returns a view of fsys in which the segments of one log read as they would after Restore.
// runs holds the runs of each segment by its first index. The view is only for reading.
func Overlay(fsys vfs.FS, runs map[raftid.Index][]StoredRun) vfs.FS { return overlayFS{fsys, runs} }

type overlayFS struct {
	vfs.FS
	runs map[raftid.Index][]StoredRun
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

func (f overlayFile) Size() (int64, error) {
	size, err := f.File.Size()
	for _, run := range f.runs {
		size = max(size, run.end())
	}
	return size, err
}

// replaces reports whether Restore overwrites all pages with the bytes [from, to), readable or not.
func (f overlayFile) replaces(from, to int64) bool {
	size, err := f.File.Size()
	return err == nil && slices.ContainsFunc(f.runs, func(run StoredRun) bool {
		start, end := run.wholePages(size)
		return start <= from && to <= end
	})
}

func (f overlayFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if err != nil && !errors.Is(err, io.EOF) && (!vfs.IsUnreadable(err) || !f.replaces(off+int64(n), off+int64(len(p)))) {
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
