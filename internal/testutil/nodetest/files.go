package nodetest

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Names in the data directory.
const (
	LockName   = "LOCK"
	GroupsName = "groups"
	PeersName  = "peers"
	OrderName  = "recovery"
)

// DirOn returns the data directory on a disk, without opening it.
func DirOn(fs vfs.FS, boot byte) *datadir.Dir {
	return &datadir.Dir{
		FS: fs, Path: Config.Dir, Boot: [16]byte{boot},
		SegmentBytes: Config.Settings.SegmentBytes, SegmentEntries: Config.Settings.SegmentEntries,
	}
}

// ReplayedDir opens the directory of a stopped node for writing. The caller must close it.
func ReplayedDir(t *testing.T, fs vfs.FS, boot byte) *datadir.Dir {
	t.Helper()
	d := DirOn(fs, boot)
	_, err := d.OpenState()
	MustSucceed(t, err)

	d.State.Claim()
	_, err = raftlog.ReplayWAL(d.State, d.GroupDir, sections.Schema)
	MustSucceed(t, err)
	return d
}

// GroupDirs returns the directories of all Raft groups except the metadata group.
func GroupDirs(t testing.TB, fs vfs.FS) []string {
	t.Helper()
	names, err := fs.List(filepath.Join(Config.Dir, GroupsName))
	MustSucceed(t, err)
	return names[1:]
}

// FilesOf returns the paths of a Raft group's files that end in suffix.
func FilesOf(t testing.TB, fs vfs.FS, group raftid.Group, suffix string) []string {
	t.Helper()
	dir := filepath.Join(Config.Dir, GroupsName, fmt.Sprintf("%016x", uint64(group)))
	names, err := fs.List(dir)
	MustSucceed(t, err)

	var found []string
	for _, name := range names {
		if strings.HasSuffix(name, suffix) {
			found = append(found, filepath.Join(dir, name))
		}
	}
	return found
}

// Content returns the bytes of a file of at most 1 MiB.
func Content(t testing.TB, fsys vfs.FS, name string) []byte {
	t.Helper()
	file, err := fsys.Open(name)
	MustSucceed(t, err)

	size, err := file.Size()
	if err != nil || size > 1<<20 {
		t.Fatalf("%s: %d bytes, %v", name, size, err)
	}

	b := make([]byte, size)
	if _, err := file.ReadAt(b, 0); err != nil {
		t.Fatal(err)
	}
	MustSucceed(t, file.Close())
	return b
}

// Listing returns the name, size and checksum of each file below dir.
func Listing(t testing.TB, fs vfs.FS, dir string) string {
	t.Helper()
	names, err := fs.List(dir)
	MustSucceed(t, err)

	var all strings.Builder
	for _, name := range names {
		path := filepath.Join(dir, name)
		if _, err := fs.List(path); err == nil {
			all.WriteString(Listing(t, fs, path))
		} else if name != diskspace.ReserveFile {
			b := Content(t, fs, path)
			fmt.Fprintf(&all, "%s %d %x\n", path, len(b), crc32.ChecksumIEEE(b))
		}
	}
	return all.String()
}

// RewriteFile durably replaces a file's content with the result of f.
func RewriteFile(t testing.TB, fs vfs.FS, name string, f func([]byte) []byte) {
	t.Helper()
	b := f(bytes.Clone(Content(t, fs, name)))
	file, err := fs.Open(name)
	MustSucceed(t, err)

	_, err = file.WriteAt(b, 0)
	MustSucceed(t, errors.Join(err, file.Truncate(int64(len(b))), file.SyncData(), file.Close()))
}

// RemoveFirst removes the first file of Raft group 1 that ends in suffix.
func RemoveFirst(t *testing.T, fs vfs.FS, suffix string) {
	t.Helper()
	MustSucceed(t, fs.Remove(FilesOf(t, fs, 1, suffix)[0]))
}

// CorruptBatch flips a bit in the first segment of a topic's partition 0. nth counts its batches
// from 0, like offsets.
func CorruptBatch(t *testing.T, fs vfs.FS, topic *metadata.Topic, nth int) {
	t.Helper()
	RewriteFile(t, fs, FilesOf(t, fs, raftid.Group(topic.Partitions[0].Group), ".log")[0], func(b []byte) []byte {
		at := 0
		for range nth + 1 {
			at += bytes.Index(b[at:], []byte("record")) + 1
		}

		b[at] ^= 1
		return b
	})
}

// FlipFirstRecord corrupts or restores the first batch of segment k of Raft group 1, and returns
// its offset.
func FlipFirstRecord(t *testing.T, fs vfs.FS, k int) (offset batch.Offset) {
	t.Helper()
	RewriteFile(t, fs, FilesOf(t, fs, 1, ".log")[k], func(b []byte) []byte {
		at := bytes.Index(b, []byte("ecord")) - 1
		h, _ := batch.ParseHeader(b[at-batch.HeaderSize:])
		b[at] = b[at] ^ 1
		offset = h.BaseOffset
		return b
	})
	return offset
}

// FlipInLog flips a bit at a distance from some text, in the segment that has it.
func FlipInLog(t *testing.T, fs vfs.FS, text string, distance int) {
	t.Helper()
	for _, name := range FilesOf(t, fs, 1, ".log") {
		if at := bytes.Index(Content(t, fs, name), []byte(text)); at >= 0 {
			RewriteFile(t, fs, name, func(b []byte) []byte { b[at+distance] ^= 1; return b })
			return
		}
	}
	t.Fatalf("no segment has %q", text)
}

// InKeysFrame is the distance from the value of a batch's first record to the keys frame before it.
const InKeysFrame = -batch.HeaderSize - 15

// FlipRuns flips a bit in each key run of Raft group 1.
func FlipRuns(t *testing.T, fs vfs.FS) {
	t.Helper()
	runs := FilesOf(t, fs, 1, ".keys")
	if len(runs) == 0 {
		t.Fatal("the partition has no key run")
	}

	for _, name := range runs {
		RewriteFile(t, fs, name, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	}
}

// StateFileOf returns the path of a stopped node's state file.
func StateFileOf(t *testing.T, fs vfs.FS) string {
	t.Helper()
	names, err := fs.List(Config.Dir)
	at := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, "state-") })
	if at < 0 {
		t.Fatalf("no state file in %v: %v", names, err)
	}
	return filepath.Join(Config.Dir, names[at])
}

// Contents returns the content of each of a Raft group's files with a suffix.
func Contents(t *testing.T, fs vfs.FS, group raftid.Group, suffix string) (all [][]byte) {
	t.Helper()
	for _, name := range FilesOf(t, fs, group, suffix) {
		all = append(all, bytes.Clone(Content(t, fs, name)))
	}
	return all
}

// WantPrefixes checks that the files start with their earlier contents.
func WantPrefixes(t *testing.T, before, now [][]byte) {
	t.Helper()
	for k := range before {
		if k >= len(now) || !bytes.HasPrefix(now[k], before[k]) {
			t.Errorf("file %d differs from what was written", k)
		}
	}
}

// FlipRecord corrupts the nth batch of a segment, counting from 1.
func FlipRecord(t *testing.T, fs vfs.FS, name string, n int32) {
	t.Helper()
	RewriteFile(t, fs, name, func(b []byte) []byte {
		at := 0
		for range n {
			at += bytes.Index(b[at:], []byte("record")) + 1
		}
		b[at] ^= 1
		return b
	})
}
