package vfs_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestTimedObservesEverySync(t *testing.T) {
	now, took := time.Unix(0, 0), []time.Duration(nil)
	clock := func() time.Time {
		now = now.Add(time.Second)
		return now
	}
	fs := vfs.Timed(memfs.New(), clock, func(d time.Duration) { took = append(took, d) })
	made, err := fs.Create("a")
	if err != nil {
		t.Fatal(err)
	}
	opened, err := fs.Open("a")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range []vfs.File{made, opened} {
		if err := f.SyncData(); err != nil {
			t.Fatal(err)
		}
	}
	if len(took) != 2 || took[0] != time.Second || took[1] != time.Second {
		t.Errorf("observed durations = %v, want [1s 1s]", took)
	}
	if f, err := fs.Open("b"); err == nil || f != nil {
		t.Errorf("Open of a missing file = %v, %v, want nil and an error", f, err)
	}
}
