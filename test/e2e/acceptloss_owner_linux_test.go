//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The offline commands leave only files that the broker's user can open. If the test runs as root,
// the broker runs as another user.
func TestOfflineCommandsKeepOwnerAndMode(t *testing.T) {
	t.Parallel()
	dir, uid, gid := t.TempDir(), os.Geteuid(), os.Getegid()
	cfg := brokerproc.Config{Data: dir + "/data", Set: quickGroups}
	if uid == 0 {
		uid, gid = 65534, 65533
		cfg.Wrapper = []string{"setpriv", fmt.Sprint("--reuid=", uid), fmt.Sprint("--regid=", gid), "--clear-groups"}
		if err := errors.Join(os.Chown(dir, uid, gid), os.Chmod(filepath.Dir(dir), 0o711), os.Chmod(filepath.Dir(oncemq(t)), 0o711)); err != nil {
			t.Fatal(err)
		}
	}
	b := ownBroker(t, cfg)
	produceSingly(t, b, numberedLines("old", 0, 10))
	readAsGroup(t, b, "billing")
	terminate(t, b)
	corruptText(t, cfg.Data, "old-000") // forces a new segment, index and snapshot
	corruptText(t, cfg.Data, "old-005")
	if err := os.Remove(cfg.Data + "/LOCK"); err != nil {
		t.Fatal(err)
	}
	if code, out := runToEnd(t, "check-data", cfg.Data); code != 5 {
		t.Fatalf("check-data exited with %d:\n%s", code, out)
	}
	mustAcceptLoss(t, cfg.Data, "payments/0", 0, "moved from 10 to 5")
	err := filepath.Walk(cfg.Data, func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		if owner := info.Sys().(*syscall.Stat_t); int(owner.Uid) != uid || int(owner.Gid) != gid || info.Mode() != 0o600 {
			t.Errorf("%s has owner %d:%d and mode %v, want %d:%d and 0600", path, owner.Uid, owner.Gid, info.Mode(), uid, gid)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	b = ownBroker(t, b.Config())
	if got := runKcat(t, nil, "-C", "-b", b.Addr(), "-t", "payments", "-o", "beginning", "-e", "-q"); string(got) != numberedLines("old", 1, 5) {
		t.Errorf("partition contents:\n%s\nwant old records 1 to 4", got)
	}
}
