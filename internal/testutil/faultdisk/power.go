package faultdisk

import (
	"errors"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// power is a file system that knows which writes a power cut would lose.
type power struct {
	vfs.FS
	volatile atomic.Bool // files that are opened now keep their writes until they are synced

	// mu is held during each change, so a cut falls between two. A cut never releases it.
	mu     sync.Mutex
	once   sync.Once
	writes int64                // so far
	dirty  map[string]*unsynced // by clean path
}

// unsynced has a file's writes that are not durable, oldest first.
type unsynced struct{ writes []undo }

type undo struct {
	number int64
	loss
}

func newPower(fsys vfs.FS) *power { return &power{FS: fsys, dirty: make(map[string]*unsynced)} }

// cut holds all further changes. Its first call returns the losses, in the order in which to apply
// them.
func (p *power) cut() (losses []loss) {
	p.once.Do(func() {
		p.mu.Lock()
		for path, file := range p.dirty {
			for _, w := range slices.Backward(file.writes) {
				w.Path = path
				losses = append(losses, w.loss)
			}
		}
	})
	return losses
}

func (p *power) Create(name string) (vfs.File, error) { return p.open(name, p.FS.Create) }

func (p *power) Open(name string) (vfs.File, error) { return p.open(name, p.FS.Open) }

func (p *power) open(name string, open func(string) (vfs.File, error)) (vfs.File, error) {
	if !p.volatile.Load() {
		return open(name)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	f, err := open(name)
	if err != nil {
		return nil, err
	}

	name = filepath.Clean(name)
	if p.dirty[name] == nil {
		p.dirty[name] = new(unsynced)
	}
	return &volatileFile{File: f, power: p, unsynced: p.dirty[name]}, nil
}

func (p *power) Remove(name string) error {
	if !p.volatile.Load() {
		return p.FS.Remove(name)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.FS.Remove(name); err != nil {
		return err
	}

	delete(p.dirty, filepath.Clean(name))
	return nil
}

func (p *power) Rename(oldName, newName string) error {
	if !p.volatile.Load() {
		return p.FS.Rename(oldName, newName)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.FS.Rename(oldName, newName); err != nil {
		return err
	}

	oldName, newName = filepath.Clean(oldName), filepath.Clean(newName)
	file := p.dirty[oldName]
	delete(p.dirty, oldName)
	delete(p.dirty, newName)
	if file != nil {
		p.dirty[newName] = file
	}
	return nil
}

type volatileFile struct {
	vfs.File
	power    *power
	unsynced *unsynced
}

// BypassCache does nothing, because the reads before each write are not aligned.
func (f *volatileFile) BypassCache() {}

func (f *volatileFile) WriteAt(b []byte, off int64) (int, error) {
	f.power.mu.Lock()
	defer f.power.mu.Unlock()
	if err := f.remember(off, len(b)); err != nil {
		return 0, err
	}
	return f.File.WriteAt(b, off)
}

func (f *volatileFile) WriteVAt(bufs [][]byte, off int64) error {
	bytes := 0
	for _, b := range bufs {
		bytes += len(b)
	}

	f.power.mu.Lock()
	defer f.power.mu.Unlock()
	if err := f.remember(off, bytes); err != nil {
		return err
	}
	return f.File.WriteVAt(bufs, off)
}

// remember keeps what a write is about to replace. power.mu must be held.
func (f *volatileFile) remember(off int64, bytes int) error {
	old := make([]byte, bytes)
	n, err := f.ReadAt(old, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	f.power.writes++
	lost := loss{Offset: off, Bytes: int64(bytes), Old: slices.Clone(old[:n])}
	f.unsynced.writes = append(f.unsynced.writes, undo{number: f.power.writes, loss: lost})
	return nil
}

func (f *volatileFile) Truncate(size int64) error {
	f.power.mu.Lock()
	defer f.power.mu.Unlock()
	if err := f.File.Truncate(size); err != nil {
		return err
	}

	// What was cut off must not return if the file grows again.
	for i := range f.unsynced.writes {
		w := &f.unsynced.writes[i]
		w.Old = w.Old[:min(int64(len(w.Old)), max(size-w.Offset, 0))]
	}
	return nil
}

// SyncData covers the writes that came before it began. It does not return after a cut.
func (f *volatileFile) SyncData() error {
	f.power.mu.Lock()
	covered := f.power.writes
	f.power.mu.Unlock()
	if err := f.File.SyncData(); err != nil {
		return err
	}

	f.power.mu.Lock()
	defer f.power.mu.Unlock()
	f.unsynced.writes = slices.DeleteFunc(f.unsynced.writes, func(w undo) bool { return w.number <= covered })
	return nil
}
