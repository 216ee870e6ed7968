package replicatest

import (
	"strings"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// GateFS is an in-memory file system that can block, fail and count fsyncs, and count reads.
type GateFS struct {
	vfs.FS
	// Gate, while set, blocks fsyncs until the channel is closed.
	Gate atomic.Pointer[chan struct{}]
	// Match limits Gate to files whose name contains it.
	Match string
	// Blocked receives a value each time an fsync blocks.
	Blocked chan struct{}
	// SyncErr, while set, is the result of every fsync.
	SyncErr      atomic.Pointer[error]
	Syncs, Reads atomic.Int64
}

// NewGateFS returns an empty GateFS that blocks nothing.
func NewGateFS() *GateFS { return &GateFS{FS: memfs.New(), Blocked: make(chan struct{}, 100)} }

// Block blocks all fsyncs from now on. open resumes the fsyncs that this call blocked, and stops
// blocking new ones unless Block has been called again.
func (g *GateFS) Block() (open func()) {
	gate := make(chan struct{})
	g.Gate.Store(&gate)
	return func() {
		g.Gate.CompareAndSwap(&gate, nil)
		close(gate)
	}
}

// Create implements vfs.FS.
func (g *GateFS) Create(name string) (vfs.File, error) { return g.wrap(name)(g.FS.Create(name)) }

// Open implements vfs.FS.
func (g *GateFS) Open(name string) (vfs.File, error) { return g.wrap(name)(g.FS.Open(name)) }

func (g *GateFS) wrap(name string) func(vfs.File, error) (vfs.File, error) {
	return func(f vfs.File, err error) (vfs.File, error) {
		if err != nil {
			return nil, err
		}
		return &gateFile{File: f, fs: g, name: name}, nil
	}
}

type gateFile struct {
	vfs.File
	fs   *GateFS
	name string
}

func (f *gateFile) SyncData() error {
	if gate := f.fs.Gate.Load(); gate != nil && strings.Contains(f.name, f.fs.Match) {
		f.fs.Blocked <- struct{}{}
		<-*gate
	}
	f.fs.Syncs.Add(1)
	if err := f.fs.SyncErr.Load(); err != nil {
		return *err
	}
	return f.File.SyncData()
}

func (f *gateFile) ReadAt(p []byte, off int64) (int, error) {
	f.fs.Reads.Add(1)
	return f.File.ReadAt(p, off)
}
