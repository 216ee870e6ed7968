package vfs_test

import (
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// opCounter counts the operations of each kind by file name.
type opCounter map[errfs.Kind]map[string]int

func (c opCounter) Inject(op errfs.Op) error {
	if c[op.Kind] == nil {
		c[op.Kind] = map[string]int{}
	}
	c[op.Kind][op.Path]++
	return nil
}

func (opCounter) String() string { return "count" }

func TestCloseIdleClosesOnlyUnusedFiles(t *testing.T) {
	ops := opCounter{}
	fsys := vfs.LimitOpenFiles(errfs.Wrap(memfs.New(), ops), 100)
	files := map[string]vfs.File{}
	for _, name := range []string{"busy", "idle", "derived"} {
		f, err := fsys.Create(name)
		mustDo(t, err)
		write(t, f, 0, name)
		files[name] = f
	}
	vfs.MarkDerived(files["derived"])
	for range 2 {
		vfs.CloseIdle(fsys)
		read(t, files["busy"], 1)
	}
	for name, want := range map[string]struct{ syncs, reopens int }{"busy": {0, 0}, "idle": {1, 1}, "derived": {0, 1}} {
		got := read(t, files[name], len(name))
		if syncs, reopens := ops[errfs.OpSyncData][name], ops[errfs.OpOpen][name]; got != name || syncs != want.syncs || reopens != want.reopens {
			t.Errorf("%s: read %q after %d syncs and %d reopens, want %+v", name, got, syncs, reopens, want)
		}
	}
}
