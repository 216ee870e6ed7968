package snapshot

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const testDir = "/data"

func newFS(t testing.TB) *memfs.FS {
	t.Helper()
	mem := memfs.New()
	must(t, mem.MkdirAll(testDir))
	must(t, mem.SyncDir("/"))
	return mem
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantPanic checks that f panics with a failed invariant.
func wantPanic(t *testing.T, name string, f func()) {
	t.Helper()
	defer func() {
		t.Helper()
		if text := fmt.Sprint(recover()); !strings.HasPrefix(text, "BUG: ") {
			t.Errorf("%s: recovered %s, want a BUG panic", name, text)
		}
	}()
	f()
}

// hook is an injector that is called before each operation and injects nothing.
type hook func(errfs.Op)

func (h hook) Inject(op errfs.Op) error { h(op); return nil }

func (h hook) String() string { return "hook" }
