package vfs_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Direct I/O rejects the second write, which then goes through the page cache.
func TestWriteSyncedWritesAnyAlignmentAndCountsAsASync(t *testing.T) {
	syncs, name := 0, filepath.Join(t.TempDir(), "file")
	f, err := vfs.WatchReads(vfs.Timed(vfs.OS(), time.Now, func(time.Duration) { syncs++ })).Create(name)
	if err != nil {
		t.Fatal(err)
	}
	f.BypassCache()
	block := vfs.AlignedBuffer(vfs.DirectAlignment)
	block[7] = 7
	var want []byte
	for _, p := range [][]byte{block, []byte("odd")} {
		if err := vfs.WriteSynced(f, p, int64(len(want))); err != nil {
			t.Fatal(err)
		}
		want = append(want, p...)
	}
	if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, want) || syncs != 2 {
		t.Fatalf("file has %d bytes after %d syncs, %v; want the %d written and 2 syncs", len(got), syncs, err, len(want))
	}
	if err := f.Close(); err != nil || vfs.WriteSynced(f, block, 0) == nil {
		t.Fatalf("Close: %v; want a later write to fail", err)
	}
}
