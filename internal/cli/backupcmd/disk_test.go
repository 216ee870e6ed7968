package backupcmd

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestRemoveFreesALargeFileInSmallStepsBeforeItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const units = 4
		var truncations errfs.Faults
		truncations.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpTruncate}, Delay: 1})
		fsys := freeInSteps(t.Context(), errfs.Wrap(memfs.New(), &truncations), time.Now)

		file, err := fsys.Create("/large")
		if err != nil {
			t.Fatal(err)
		}
		_, err = file.WriteAt([]byte{1}, units*vfs.TruncateUnit()-1)
		if err := errors.Join(err, file.SyncData(), file.Close(), fsys.Remove("/large")); err != nil {
			t.Fatal(err)
		}

		if got := truncations.Hits(); got != units-1 {
			t.Fatalf("%d truncations, want one for each of %d units but the last", got, units)
		}
	})
}
