package vfs

import "time"

// Timed returns a file system on inner that passes the duration of each File.SyncData, measured
// with now, to observe. Both functions are called concurrently.
func Timed(inner FS, now func() time.Time, observe func(time.Duration)) FS {
	return &timed{inner, now, observe}
}

type timed struct {
	FS
	now     func() time.Time
	observe func(time.Duration)
}

type timedFile struct {
	File
	fs *timed
}

func (t *timed) Create(name string) (File, error) { return t.file(t.FS.Create(name)) }
func (t *timed) Open(name string) (File, error)   { return t.file(t.FS.Open(name)) }

func (t *timed) file(f File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	return &timedFile{f, t}, nil
}

func (f *timedFile) SyncData() error {
	start := f.fs.now()
	defer func() { f.fs.observe(f.fs.now().Sub(start)) }()
	return f.File.SyncData()
}
