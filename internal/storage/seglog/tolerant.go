package seglog

import (
	"io"
	"strings"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// tolerantFS opens each file as a vfs.TolerantFile. A window on such a file takes an entry in an
// unreadable page for invalid, so a scan treats that page like corrupt bytes.
type tolerantFS struct {
	vfs.FS
	// skipsBadInodes makes a segment that the disk cannot open, or a file that it cannot stat, read as
	// empty. No loss may be planned in that way, because a repair of the file system can bring back
	// all of the file.
	skipsBadInodes bool
}

func (t tolerantFS) Open(name string) (vfs.File, error) {
	file, err := t.FS.Open(name)
	if t.skipsBadInodes && vfs.IsUnreadable(err) && strings.HasSuffix(name, logSuffix) {
		return vfs.Tolerate(missingFile{}), nil
	}
	if err != nil {
		return nil, err
	}

	if t.skipsBadInodes {
		file = badInodeAsEmpty{file}
	}
	return vfs.Tolerate(file), nil
}

// badInodeAsEmpty is a file whose size is 0 if the disk cannot stat it.
type badInodeAsEmpty struct{ vfs.File }

func (f badInodeAsEmpty) Size() (int64, error) {
	size, err := f.File.Size()
	if vfs.IsUnreadable(err) {
		return 0, nil
	}
	return size, err
}

// missingFile stands in for a segment file that does not exist. It is empty, and only read.
type missingFile struct{ vfs.File }

func (missingFile) ReadAt([]byte, int64) (int, error) { return 0, io.EOF }
func (missingFile) Size() (int64, error)              { return 0, nil }
func (missingFile) Close() error                      { return nil }

// tolerantOf returns the TolerantFile through which a segment's file reads, or nil if it was not
// opened by a tolerantFS.
func tolerantOf(file vfs.File) *vfs.TolerantFile {
	if buffered, ok := file.(*bufferedFile); ok {
		file = buffered.File
	}
	tolerant, _ := file.(*vfs.TolerantFile)
	return tolerant
}
