package command

import (
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// lookedAt is a file system that knows how much of the logs in it was read, for whoever watches a long check. Some of them are
// read twice, which counts once.
type progressFS struct {
	vfs.FS
	total int64 // bytes of all logs

	mu     sync.Mutex
	readTo map[string]int64 // how far each log was read
	read   int64            // of far
}

// isLog tells whether a file can be long.
func isLog(name string) bool { return filepath.Ext(name) == ".log" }

func newProgressFS(inner vfs.FS, dir string) *progressFS {
	l := &progressFS{FS: inner, readTo: make(map[string]int64)}
	_ = filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !isLog(name) {
			return nil // the check itself will say what is wrong
		}
		if info, err := entry.Info(); err == nil {
			l.total += info.Size()
		}
		return nil
	})
	return l
}

// progress is a text for cli.Env.Watch.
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
