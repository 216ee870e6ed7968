package command

import (
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// progressFS tracks how much of the segment files has been read, for check-data's status line.
// Bytes that are read twice count once.
type progressFS struct {
	vfs.FS
	total int64 // size of all segment files

	mu     sync.Mutex
	readTo map[string]int64 // highest position read, by file
	read   int64            // sum of readTo
}

// isLog reports whether name is a segment, a compacted file or a key run, the only kinds that can be
// large.
func isLog(name string) bool {
	return slices.Contains([]string{".log", ".prefix", ".keys"}, filepath.Ext(name))
}

func newProgressFS(inner vfs.FS, dir string) *progressFS {
	l := &progressFS{FS: inner, readTo: make(map[string]int64)}
	_ = filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !isLog(name) {
			return nil // the check itself reports errors
		}
		if info, err := entry.Info(); err == nil {
			l.total += info.Size()
		}
		return nil
	})
	return l
}

// progress returns the status line for cli.Env.Watch.
func (l *progressFS) progress(took time.Duration) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cli.FormatThroughput(l.read, took) + cli.FormatProgress(l.read, l.total, took)
}

func (l *progressFS) Open(name string) (vfs.File, error) {
	f, err := l.FS.Open(name)
	if err != nil || !isLog(name) {
		return f, err
	}
	return &progressFile{f, l, name}, nil
}

type progressFile struct {
	vfs.File
	owner *progressFS
	name  string
}

func (f *progressFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	f.owner.mu.Lock()
	defer f.owner.mu.Unlock()
	if added := off + int64(n) - f.owner.readTo[f.name]; added > 0 {
		f.owner.readTo[f.name] += added
		f.owner.read += added
	}
	return n, err
}
