package memfs

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// The simulators rely on Removals to judge how files are freed.
func TestRemovalsReportUnsafeSteps(t *testing.T) {
	for name, test := range map[string]struct {
		remove        func(*FS) error
		unsafe, found bool
	}{
		"durable removal": {remove: func(f *FS) error { return errors.Join(f.Remove("a/x"), f.SyncDir("a")) }},
		"no sync":         {remove: func(f *FS) error { return f.Remove("a/x") }, unsafe: true, found: true},
		"sync of another directory": {unsafe: true, found: true, remove: func(f *FS) error {
			return errors.Join(f.Remove("a/x"), f.SyncDir("/"))
		}},
		"sync before the removal": {unsafe: true, found: true, remove: func(f *FS) error {
			return errors.Join(f.Rename("a/x", "y"), f.SyncDir("a"), f.Remove("y"))
		}},
		"replaced by a rename": {unsafe: true, found: true, remove: func(f *FS) error {
			return vfs.ReplaceFile(f, "a/x", nil)
		}},
		"another reader": {unsafe: true, remove: func(f *FS) error {
			_, err := f.Open("a/x")
			return errors.Join(err, f.Remove("a/x"), f.SyncDir("a"))
		}},
	} {
		disk := New()
		err := errors.Join(disk.MkdirAll("a"), disk.SyncDir("/"))
		file, createErr := vfs.CreateDurable(disk, "a", "a/x", make([]byte, 3*pageSize))
		if err = errors.Join(err, createErr); err != nil {
			t.Fatal(err)
		}

		// Only the last two truncations are steps, because the file has a name during the first.
		if err := errors.Join(file.Truncate(2*pageSize), test.remove(disk), file.Truncate(pageSize), file.Truncate(1)); err != nil {
			t.Fatal(err)
		}
		if r := disk.Removals(); r.Open != 1 || r.Total != 1 || r.Freed != 0 || r.Partial != 1 || r.Steps != 2 || (r.Unsafe != nil) != test.unsafe {
			t.Errorf("%s: Removals = %+v", name, r)
		}
		if r := disk.KillClone().CrashClone(0, nil).Removals(); (r.Unsafe != nil) != test.found || r.Open != 0 {
			t.Errorf("%s: after a kill and a power loss, Removals = %+v", name, r)
		}

		err = file.Close()
		if r := disk.Removals(); err != nil || r.Open != disk.Handles() || r.Partial != r.Open || r.Freed != 1-r.Open {
			t.Errorf("%s: after Close: %v, Removals = %+v with %d handles", name, err, r, disk.Handles())
		}
	}
}
