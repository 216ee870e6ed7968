//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// FUSE ignores RWF_DSYNC and reports success. So on a file system that is not known to honor the
// flag, here tmpfs, each WAL frame is followed by an fdatasync, also if only the WAL is there.
func TestUnknownFileSystemGetsFdatasync(t *testing.T) {
	t.Parallel()
	for name, below := range map[string]string{"data directory": "", "WAL directory": "/wal"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			data, traced := t.TempDir()+"/data", filepath.Join(t.TempDir(), "trace")
			mount := fmt.Sprintf(`mkdir -p '%[1]s' && mount -t tmpfs other '%[1]s' && exec "$0" "$@"`, data+below)
			b := ownBroker(t, brokerproc.Config{Data: data, Wrapper: []string{
				"unshare", "-Urm", "sh", "-c", mount, strace(t), "-D", "-f", "--seccomp-bpf", "-ttt", "-T", "-yy", "-s", "8192",
				"-o", traced, "-e", "trace=pwrite64,io_submit,fdatasync", "-e", "signal=none",
			}})
			c := dial(t, b)
			topic := newTopic(t, c, 1)
			eventually(t, func() (bool, string) { // the WAL is created in the background
				if a := produce(t, c, topic, rawclient.Plain([]byte("payment")).Bytes()); a.Code != 0 {
					t.Fatalf("produce = %+v, want success", a)
				}
				text, _ := os.ReadFile(traced)
				return strings.Contains(string(text), "OMW1"), "no WAL frame was written"
			})
			terminate(t, b)

			var unsynced string
			for _, call := range readTrace(t, traced, b.PID()) {
				file, _ := fileOf(call)
				switch isFrame := strings.Contains(call.arguments, "OMW1"); {
				case isFrame && (call.name != "pwrite64" || unsynced != ""):
					t.Fatalf("a WAL frame was written with %s; file with an unsynced frame: %q", call.name, unsynced)
				case isFrame:
					unsynced = file
				case call.name == "fdatasync" && file == unsynced:
					unsynced = ""
				}
			}
			if unsynced != "" {
				t.Errorf("the last frame in %s was not synced", unsynced)
			}
			if below == "" && !strings.Contains(b.Output(), "sync_shortcuts=false") {
				t.Errorf("the log does not report the choice:\n%s", b.Output())
			}
		})
	}
}
