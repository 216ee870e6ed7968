package nodetest

import (
	"bytes"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// NewestRecord is the text that ProduceNewest stores.
const NewestRecord = "the newest record"

// DiskCorruption changes a file that has NewestRecord at a position.
type DiskCorruption func(b []byte, at int, inWAL bool) []byte

// DiskCorruptions are the ways in which a disk loses its newest write, by name.
var DiskCorruptions = map[string]DiskCorruption{
	"flipped bit": func(b []byte, at int, _ bool) []byte { b[at] ^= 1; return b },
	"lost write": func(b []byte, at int, inWAL bool) []byte {
		if inWAL {
			clear(b[at/wal.BlockBytes*wal.BlockBytes:][:wal.BlockBytes])
			return b
		}
		return b[:at-batch.HeaderSize]
	},
}

// CorruptNewest corrupts the copies of NewestRecord in the WAL, and optionally those in the
// segments.
func CorruptNewest(t *testing.T, fs vfs.FS, corrupt DiskCorruption, segments bool) {
	t.Helper()
	var files []string
	if segments {
		files = FilesOf(t, fs, 1, ".log")
	}

	dir := filepath.Join(Config.Dir, wal.DirName)
	found := false
	names, _ := fs.List(dir)
	for _, name := range names {
		files = append(files, filepath.Join(dir, name))
	}

	for _, name := range files {
		RewriteFile(t, fs, name, func(b []byte) []byte {
			at := bytes.Index(b, []byte(NewestRecord))
			if at < 0 {
				return b
			}

			found = true
			return corrupt(b, at, filepath.Dir(name) == dir)
		})
	}
	if !found {
		t.Fatal("no file has the newest record")
	}
}

// ProduceNewest has node 1 acknowledge NewestRecord.
func (c *Corruptible) ProduceNewest() {
	c.T.Helper()
	d := make(Acks, 1)
	s := SubmissionOf(c.T, c.ID, batch.Sequence(c.Next), d, NewestRecord)
	s.Acks = -1
	Submit(c.T, c.Node(1), c.Topic, s)
	if a := <-d; a.Err != nil {
		c.T.Fatal(a.Err)
	}
	c.Next++
	synctest.Wait()
}

// RunWithFollowerThatLostEntry runs a test in which node 1 is down, node 2 knows that it has lost
// the newest record, and node 3 never got it.
func RunWithFollowerThatLostEntry(t *testing.T, test func(*testing.T, *Corruptible)) {
	t.Helper()
	oneSegment := func(cfg *node.Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }
	RunCorruptibleWith(t, oneSegment, func(t *testing.T, c *Corruptible) {
		// Node 3 stays in the metadata group, but its replica gets nothing from node 1.
		release := c.Net.Hold(c.Address(1), c.Address(3))
		c.ProduceNewest()

		disk := c.Disk(2).(*memfs.FS).CrashClone(0, nil)
		c.Kill(2)
		c.SetDisk(2, disk)
		c.Reboot(2)
		CorruptNewest(t, c.Disk(2), DiskCorruptions["lost write"], true)

		started := c.StartUnlessCorrupt(2)
		Eventually(t, "node 2 finds its loss", func() bool {
			return c.Log(2).Count("commit index is past the end of the log") > 0
		})
		c.Kill(1)
		release()
		started()
		test(t, c)
	})
}
