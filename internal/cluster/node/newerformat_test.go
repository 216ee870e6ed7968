package node

import (
	"errors"
	iofs "io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A snapshot that only a newer version can read is reported as such, not as corruption or a generic
// error.
func TestNewerSnapshotFailsWithNewerFormat(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, group string
		newer       func(body []byte) []byte
	}{
		{"deduplication rules", "0000000000000001", func(b []byte) []byte { b[1] = 99; return b }},
		{"metadata field", "0000000000000000", func(b []byte) []byte {
			return []byte(strings.Replace(string(b), "{", `{"colour":1,`, 1))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			fs := memfs.New()
			n := open(t, fs, 1)
			create(t, n, "payments", 1)
			closeNode(t, n)
			rewriteSnapshot(t, fs, filepath.Join(config.Dir, "groups", c.group), c.newer)
			reserve := filepath.Join(config.Dir, diskspace.ReserveFile)
			if err := fs.Remove(reserve); err != nil && !errors.Is(err, iofs.ErrNotExist) {
				t.Fatal(err)
			}
			if _, err := Open(t.Context(), env(t, fs, 1), config); !errors.Is(err, datadir.ErrNewerFormat) {
				t.Errorf("Open = %v, want ErrNewerFormat", err)
			}
			if _, err := fs.Open(reserve); c.group == datadir.GroupName(metadataGroup) && !errors.Is(err, iofs.ErrNotExist) {
				t.Errorf("reserve was created in a newer version's directory: %v", err)
			}
		})
	}
}

func rewriteSnapshot(t *testing.T, fs vfs.FS, dir string, change func([]byte) []byte) {
	t.Helper()
	base, err := snapshot.Read(fs, filepath.Join(dir, "00000000000000000002.base"))
	if err != nil {
		t.Fatal(err)
	}
	base.Body = change(base.Body)
	if err := snapshot.Write(fs, dir, base); err != nil {
		t.Fatal(err)
	}
}

// A newer version created a topic but stopped before creating its partition. This version fails
// with the error that tells the operator to upgrade.
func TestTopicWithNewerRulesFailsWithNewerFormat(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	e := env(t, fs, 1)
	fatal := make(chan error, 1)
	e.Fatal = func(err error) { fatal <- err }
	n, err := Open(t.Context(), e, config)
	if err != nil {
		t.Fatal(err)
	}
	newer := &metadata.CreateTopic{Name: "payments", ID: metadata.ID{1}, Partitions: [][]int32{{1}}, Rules: dedupe.Rules2 + 1}
	if result, err := n.metadata.Propose(t.Context(), newer); err != nil || result.Rejected != nil {
		t.Fatal(err, result.Rejected)
	}
	if err := <-fatal; !errors.Is(err, dedupe.ErrUnknownRules) {
		t.Errorf("fatal: %v, want ErrUnknownRules", err)
	}
	closeNode(t, n)
	if _, err := Open(t.Context(), env(t, fs, 1), config); !errors.Is(err, datadir.ErrNewerFormat) {
		t.Errorf("Open = %v, want ErrNewerFormat", err)
	}
}
