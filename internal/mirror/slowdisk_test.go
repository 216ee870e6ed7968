package mirror_test

import (
	"bytes"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// slowDisk delays the next write that contains a text, and no other.
type slowDisk struct {
	vfs.FS
	stall atomic.Pointer[stall]
}

type stall struct {
	text     []byte
	duration time.Duration
}

// option is a brokertest.Option for a single node.
func (d *slowDisk) option(_ int, cfg *broker.Config) {
	d.FS = cfg.FS
	cfg.FS = d
}

func (d *slowDisk) stallOn(text string, duration time.Duration) {
	d.stall.Store(&stall{text: []byte(text), duration: duration})
}

func (d *slowDisk) Create(name string) (vfs.File, error) { return d.wrap(d.FS.Create(name)) }
func (d *slowDisk) Open(name string) (vfs.File, error)   { return d.wrap(d.FS.Open(name)) }

func (d *slowDisk) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return slowFile{File: f, disk: d}, nil
}

type slowFile struct {
	vfs.File
	disk *slowDisk
}

func (f slowFile) WriteVAt(bufs [][]byte, off int64) error {
	if s := f.disk.stall.Load(); s != nil && bytes.Contains(bytes.Join(bufs, nil), s.text) && f.disk.stall.CompareAndSwap(s, nil) {
		<-time.After(s.duration)
	}
	return f.File.WriteVAt(bufs, off)
}
