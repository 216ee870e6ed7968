package localcluster

import (
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

func TestCutDiskRejectsEveryChange(t *testing.T) {
	t.Parallel()
	dir, d := t.TempDir(), newDisk(vfs.OS(), false)
	name, other := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	f, err := d.Create(name)
	must(t, err)
	defer f.Close()
	d.cut()
	_, createErr := d.Create(other)
	_, writeErr := f.WriteAt([]byte("x"), 0)
	for operation, err := range map[string]error{
		"Create": createErr, "WriteAt": writeErr, "WriteVAt": f.WriteVAt([][]byte{{1}}, 0), "Truncate": f.Truncate(1),
		"Allocate": f.Allocate(1), "SyncData": f.SyncData(), "SyncDir": d.SyncDir(dir), "MkdirAll": d.MkdirAll(other),
		"Rename": d.Rename(name, other), "Remove": d.Remove(name),
	} {
		if !errors.Is(err, errKilled) {
			t.Errorf("%s = %v, want %v", operation, err, errKilled)
		}
	}
}

func TestOnlyNoSyncSkipsFsync(t *testing.T) {
	t.Parallel()
	for _, noSync := range []bool{false, true} {
		d := newDisk(errfs.Wrap(vfs.OS(), errfs.On(errfs.OpSyncDir, errfs.EIO)), noSync)
		if err := d.SyncDir(t.TempDir()); (err == nil) != noSync {
			t.Errorf("noSync=%v: SyncDir on a failing disk = %v", noSync, err)
		}
	}
}

func TestNewDelayAppliesToWaitingFsync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, delay := range []time.Duration{0, 5 * time.Second, 2 * time.Hour} {
			d, start := newDisk(vfs.OS(), true), time.Now()
			d.setDelay(time.Hour)
			time.AfterFunc(time.Second, func() { d.setDelay(delay) })
			must(t, d.SyncDir("unused"))
			if got, want := time.Since(start), max(delay, time.Second); got != want {
				t.Errorf("delay changed to %v after 1s: fsync took %v, want %v", delay, got, want)
			}
		}
	})
}
