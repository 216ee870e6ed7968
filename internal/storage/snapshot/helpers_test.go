package snapshot

import (
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

const testDir = "/data"

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// hook is an injector that is called before each operation and injects nothing.
type hook func(errfs.Op)

func (h hook) Inject(op errfs.Op) error { h(op); return nil }

func (h hook) String() string { return "hook" }
