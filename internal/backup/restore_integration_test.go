//go:build integration

package backup

import (
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// After a crash, the directory is empty, is rejected by a broker, or has everything.
func TestRestoreSurvivesEveryCrash(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	recording, left := crashes(memfs.New())
	_, err := restore(t, disk, recording)
	noError(t, err)
	for _, crashed := range *left {
		if slices.ContainsFunc(names(t, crashed, dataDir), isState) {
			wantContents(t, startNode(t, crashed), n.contents())
		} else if len(names(t, crashed, dataDir+"/groups")) > 0 {
			cfg := broker.Config{Dir: dataDir, FS: crashed, Listen: "127.0.0.1:0", OnFatal: func(err error) { t.Error(err) }}
			if _, err := broker.Start(t.Context(), cfg); !errors.Is(err, datadir.ErrCorrupt) {
				t.Fatalf("start on an incomplete restore: error = %v, want ErrCorrupt", err)
			}
		}
	}
}

func TestFailedRestoreCanBeRepeated(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	for i := 0; ; i++ {
		data := memfs.New()
		failing, failed := failAt(data, i, errfs.Fail(syscall.ENOSPC))
		_, err := restore(t, disk, failing)
		if !failed() {
			noError(t, err)
			return
		}
		if data = data.KillClone(); slices.ContainsFunc(names(t, data, dataDir), isState) {
			wantContents(t, startNode(t, data), n.contents()) // the error was harmless, or came last
		} else if _, err := restore(t, disk, data); err != nil {
			t.Fatalf("after operation %d failed: %v", i, err)
		}
	}
}
