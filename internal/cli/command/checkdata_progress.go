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
type lookedAt struct {
	vfs.FS
	whole int64 // bytes of all logs

	mu  sync.Mutex
	far map[string]int64 // how far each log was read
	sum int64            // of far
}

// isLog tells whether a file can be long.
func isLog(name string) bool { return filepath.Ext(name) == ".log" }

func lookAt(inner vfs.FS, dir string) *lookedAt {
	l := &lookedAt{FS: inner, far: make(map[string]int64)}
	_ = filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !isLog(name) {
			return nil // the check itself will say what is wrong
		}
		if about, err := entry.Info(); err == nil {
			l.whole += about.Size()
		}
		return nil
	})
	return l
}

// progress is a text for cli.Env.Watch.
func (l *lookedAt) progress(took time.Duration) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return cli.Flow(l.sum, took) + cli.Share(l.sum, l.whole, took)
}

func (l *lookedAt) Open(name string) (vfs.File, error) {
	f, err := l.FS.Open(name)
	if err != nil || !isLog(name) {
		return f, err
	}
	return &lookedAtFile{f, l, name}, nil
}

type lookedAtFile struct {
	vfs.File
	in   *lookedAt
	name string
}

func (f *lookedAtFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	f.in.mu.Lock()
	defer f.in.mu.Unlock()
	if further := off + int64(n) - f.in.far[f.name]; further > 0 {
		f.in.far[f.name] += further
		f.in.sum += further
	}
	return n, err
}
