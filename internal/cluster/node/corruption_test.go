package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// lastBatch returns the position of the last batch that produce wrote to a segment.
func lastBatch(b []byte) int { return bytes.LastIndex(b, []byte("record")) - batch.HeaderSize }

// A corrupt partition rejects writes and reports the location, while the node and its other
// partition serve. After offline.DiscardCorrupt it serves again and accepts an unknown producer at
// any sequence.
func TestCorruptPartitionIsOfflineUntilDiscarded(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	id := nodetest.CreateFilledTopics(t, fs, nodetest.Config)
	log := nodetest.FilesOf(t, fs, 1, ".log")[0]
	var position int
	nodetest.RewriteFile(t, fs, log, func(b []byte) []byte {
		position = lastBatch(b)
		b[len(b)-1] ^= 1
		return b
	})
	where := fmt.Sprintf("%s is corrupt at byte %d", filepath.Base(log), position)

	var logs logtest.Buffer
	n := nodetest.OpenWithLog(t, fs, nodetest.Config, &logs)
	if got := logs.Count("level=ERROR"); got != 1 || logs.Count(where) != 1 || logs.Count("topic=corrupt partition=0 error=") != 1 {
		t.Errorf("%d errors logged, want one with %q:\n%s", got, where, &logs)
	}
	wantOffline := func(err error) {
		t.Helper()
		if !errors.Is(err, raftgroup.ErrOffline) || !strings.Contains(err.Error(), where) {
			t.Errorf("err = %v, want ErrOffline with %q", err, where)
		}
	}
	corrupt, _ := n.Topics().ByName("corrupt")
	intact, _ := n.Topics().ByName("intact")
	wantOffline(nodetest.Produce(t, n, corrupt, id, 4).Err)
	wantOffline(nodetest.Produce(t, n, corrupt, id, 5).Err)
	p, _ := n.Partition(corrupt.ID, 0)
	if _, offsets := nodetest.ReadAll(t, n, corrupt); len(offsets) != 4 {
		t.Errorf("batches before the corruption = %v, want 0 to 3", offsets)
	}
	if _, err := p.Read(nil, 4, 1000, true); !errors.Is(err, partition.ErrCorrupt) || !strings.Contains(err.Error(), where) {
		t.Errorf("read of the corrupt batch = %v, want ErrCorrupt with %q", err, where)
	}
	if st := p.Status(); st.Ready || st.Offline == nil || st.Term != 2 {
		// the term in which it was filled
		t.Errorf("status = %+v, want offline in term 2", st)
	}
	if a := nodetest.Produce(t, n, intact, id, 4); a.Err != nil || a.Base != 4 {
		t.Errorf("retry on the other partition: %+v", a)
	}
	if _, err := offline.Inspect(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir); !errors.Is(err, datadir.ErrInUse) {
		t.Errorf("Inspect of a running node = %v, want ErrInUse", err)
	}
	nodetest.Close(t, n)

	testDiscardCorrupt(t, fs, filepath.Base(log), position)

	n = nodetest.Open(t, fs, 1)
	defer nodetest.Close(t, n)
	if _, offsets := nodetest.ReadAll(t, n, corrupt); len(offsets) != 4 || offsets[3] != 3 {
		t.Errorf("batches after the discard = %v, want 0 to 3", offsets)
	}
	if a := nodetest.Produce(t, n, corrupt, id+1<<32, 17); a.Err != nil || a.Base != 4 {
		t.Errorf("unknown producer at sequence 17 after the discard: %+v, want offset 4", a)
	}
	if a := nodetest.Produce(t, n, corrupt, id, 3); a.Err != nil || a.Base != 3 || a.Decision.Outcome != dedupe.Duplicate {
		t.Errorf("retry of a kept batch: %+v, want a duplicate at offset 3", a)
	}
	if len(nodetest.FilesOf(t, fs, 1, ".cut")) == 0 {
		t.Error("discarded data has no quarantine file")
	}
}

// testDiscardCorrupt inspects and repairs the partition "corrupt", and checks that other partitions
// are rejected.
func testDiscardCorrupt(t *testing.T, fs vfs.FS, file string, position int) {
	t.Helper()
	e := nodetest.OfflineEnv(fs, 1)
	found, err := offline.Inspect(e, nodetest.Config.Dir)
	if err != nil || len(found.Problems) > 0 || len(found.Groups) != 3 {
		t.Fatalf("Inspect = %+v, %v", found, err)
	}
	for _, g := range found.Groups {
		if g.Topic != "corrupt" {
			if !g.Opens || len(g.Findings) > 0 {
				t.Errorf("%+v", g)
			}
			continue
		}
		if g.Opens || !g.Salvageable || g.Loss.First() != 4 || g.Loss.Records() != 1 || len(g.Findings) != 1 ||
			filepath.Base(g.Findings[0].File) != file || g.Findings[0].Position != int64(position) {
			t.Errorf("inspection of the corrupt partition = %+v", g)
		}
	}
	for _, c := range []struct {
		topic     string
		partition int32
	}{{"intact", 0}, {"corrupt", 1}, {"corrupt", -1}, {"none", 0}} {
		if _, err := offline.DiscardCorrupt(e, nodetest.Config.Dir, c.topic, c.partition, nodetest.Confirmed, nodetest.Confirmed); err == nil || (c.topic != "intact") != errors.Is(err, metadata.ErrUnknownTopic) {
			t.Errorf("DiscardCorrupt(%s/%d) = %v, want a rejection", c.topic, c.partition, err)
		}
	}
	lost, err := offline.DiscardCorrupt(e, nodetest.Config.Dir, "corrupt", 0, nodetest.Confirmed, nodetest.Confirmed)
	if err != nil || lost.Partition.Loss.First() != 4 || lost.Partition.Loss.Records() != 1 {
		t.Fatalf("DiscardCorrupt = %+v, %v, want the loss of offset 4", lost, err)
	}
	if found, err = offline.Inspect(e, nodetest.Config.Dir); err != nil || !found.Groups[1].Opens || len(found.Groups[1].Findings) > 0 {
		t.Errorf("Inspect after the discard = %+v, %v, want no findings", found.Groups[1], err)
	}
}

// Missing or unreadable files take only their own partition offline.
func TestUnreadablePartitionGoesOfflineAlone(t *testing.T) {
	t.Parallel()
	const corruptGroup = 1 // the Raft group of topic "corrupt"
	dir := filepath.Join(nodetest.Config.Dir, nodetest.GroupsName, datadir.GroupName(corruptGroup))
	removeAll := func(t *testing.T, fs *memfs.FS, suffix string) {
		for _, name := range nodetest.FilesOf(t, fs, corruptGroup, suffix) {
			if err := fs.Remove(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, c := range []struct {
		name string
		do   func(t *testing.T, fs *memfs.FS) vfs.FS
	}{
		{"no files", func(t *testing.T, fs *memfs.FS) vfs.FS { removeAll(t, fs, ""); return fs }},
		{"no directory", func(t *testing.T, fs *memfs.FS) vfs.FS {
			removeAll(t, fs, "")
			if err := fs.Remove(dir); err != nil {
				t.Fatal(err)
			}
			return fs
		}},
		{"no segments", func(t *testing.T, fs *memfs.FS) vfs.FS { removeAll(t, fs, ".log"); return fs }},
		{"files of another group", func(t *testing.T, fs *memfs.FS) vfs.FS {
			foreign := nodetest.Content(t, fs, nodetest.FilesOf(t, fs, 2, ".log")[0])
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, corruptGroup, ".log")[0], func([]byte) []byte {
				return foreign
			})
			return fs
		}},
		{"truncated below the recovery point", func(t *testing.T, fs *memfs.FS) vfs.FS {
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, corruptGroup, ".log")[0], func(b []byte) []byte {
				return b[:lastBatch(b)]
			})
			return fs
		}},
		{"read error", func(t *testing.T, fs *memfs.FS) vfs.FS {
			return errfs.Wrap(fs, errfs.PathSuffix(nodetest.FilesOf(t, fs, corruptGroup, ".log")[0], errfs.On(errfs.OpRead, errfs.EIO)))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := memfs.New()
			id := nodetest.CreateFilledTopics(t, mem, nodetest.Config)
			fs := c.do(t, mem)
			var logs logtest.Buffer
			n := nodetest.OpenWithLog(t, fs, nodetest.Config, &logs)
			for name, want := range map[string]error{"corrupt": raftgroup.ErrOffline, "intact": nil} {
				topic, _ := n.Topics().ByName(name)
				if a := nodetest.Produce(t, n, topic, id, 4); !errors.Is(a.Err, want) {
					t.Errorf("produce to %s = %+v", name, a)
				}
			}
			if got := logs.Count("level=ERROR"); got != 1 || logs.Count("is corrupt and stays offline") != 1 || logs.Count(datadir.GroupName(corruptGroup)) == 0 {
				t.Errorf("%d errors logged, want one naming the partition:\n%s", got, &logs)
			}
			nodetest.DeleteTopic(t, n, "corrupt") // the way out if nothing can be saved
			n.AwaitRemoval()
			nodetest.Create(t, n, "corrupt", 1)
			nodetest.Close(t, n)
			nodetest.Close(t, nodetest.Open(t, mem, 1))
		})
	}
}

// A corrupt metadata group or state file fails the start and changes nothing. In particular,
// partitions that the metadata has lost are not mistaken for deleted ones.
func TestCorruptMetadataFailsStart(t *testing.T) {
	t.Parallel()
	metadataFiles := func(t *testing.T, fs *memfs.FS) []string {
		return nodetest.FilesOf(t, fs, datadir.MetadataGroup, "")
	}
	for _, c := range []struct {
		name string
		do   func(t *testing.T, fs *memfs.FS)
	}{
		{"metadata files missing", func(t *testing.T, fs *memfs.FS) {
			for _, name := range metadataFiles(t, fs) {
				if err := fs.Remove(name); err != nil {
					t.Fatal(err)
				}
			}
		}},
		{"metadata files empty", func(t *testing.T, fs *memfs.FS) {
			for _, name := range metadataFiles(t, fs) {
				nodetest.RewriteFile(t, fs, name, func([]byte) []byte { return nil })
			}
		}},
		{"flipped bit in the metadata log", func(t *testing.T, fs *memfs.FS) {
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, datadir.MetadataGroup, ".log")[0], func(b []byte) []byte {
				b[200] ^= 1
				return b
			})
		}},
		{"metadata log without entries", func(t *testing.T, fs *memfs.FS) {
			nodetest.RewriteFile(t, fs, nodetest.FilesOf(t, fs, datadir.MetadataGroup, ".log")[0], func(b []byte) []byte {
				return b[:96]
			})
		}},
		{"flipped bit in the state file", func(t *testing.T, fs *memfs.FS) {
			nodetest.RewriteFile(t, fs, nodetest.StateFileOf(t, fs), func(b []byte) []byte { b[100] ^= 1; return b })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			fs := memfs.New()
			nodetest.CreateFilledTopics(t, fs, nodetest.Config)
			c.do(t, fs)
			before := nodetest.Listing(t, fs, nodetest.Config.Dir)
			if _, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 1), nodetest.Config); !errors.Is(err, datadir.ErrCorrupt) {
				t.Errorf("Open = %v, want ErrCorrupt", err)
			}
			found, err := offline.Inspect(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir)
			if err != nil || len(found.Problems) != 1 {
				t.Errorf("Inspect = %+v, %v", found.Problems, err)
			}
			if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), nodetest.Config.Dir, "corrupt", 0, nodetest.Confirmed, nodetest.Confirmed); !errors.Is(err, datadir.ErrCorrupt) {
				t.Errorf("DiscardCorrupt = %v, want ErrCorrupt", err)
			}
			if after := nodetest.Listing(t, fs, nodetest.Config.Dir); after != before {
				t.Errorf("directory changed from\n%s\nto\n%s", before, after)
			}
		})
	}
}

// Each index and snapshot is corrupted after a kill. The node starts, logs one line, serves the
// same records, and deduplicates retries of the last five batches.
func TestCorruptDerivedFilesAreRebuilt(t *testing.T) {
	t.Parallel()
	var killed *memfs.FS
	var topic *metadata.Topic
	var id batch.ProducerID
	var want []byte
	synctest.Test(t, func(t *testing.T) {
		mem := memfs.New()
		cfg := nodetest.SmallSegments()
		cfg.Settings.WALBytes = 0 // so that every entry is indexed
		n := nodetest.OpenWith(t, mem, cfg)
		id, topic = nodetest.ProducerID(t, n), nodetest.Create(t, n, "payments", 1)
		for i := range batch.Sequence(30) {
			if a := nodetest.Produce(t, n, topic, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
			synctest.Wait() // until any pending snapshot is written
		}
		var offsets []batch.Offset
		if want, offsets = nodetest.ReadAll(t, n, topic); len(offsets) != 30 {
			t.Fatalf("batches = %v, want 30", offsets)
		}
		killed = mem.KillClone()
		nodetest.Close(t, n)
	})
	files := 0
	for _, g := range []raftid.Group{datadir.MetadataGroup, 1} {
		for _, suffix := range []string{".idx", ".base"} {
			names := nodetest.FilesOf(t, killed, g, suffix)
			for i, name := range names {
				files++
				lines := 1
				if suffix == ".base" && i < len(names)-1 {
					lines = 0 // older snapshots are read only on demand
				}
				for kind, corrupt := range derivedCorruptions(t) {
					t.Run(fmt.Sprintf("%s of group %d %s", filepath.Base(name), g, kind), func(t *testing.T) {
						fs := killed.KillClone()
						corrupt(fs, name)
						synctest.Test(t, func(t *testing.T) { testDerived(t, fs, name, lines, topic, id, want) })
					})
				}
			}
		}
	}
	if files < 10 {
		t.Errorf("only %d files were corrupted", files)
	}
}

func derivedCorruptions(t *testing.T) map[string]func(fs *memfs.FS, name string) {
	changed := func(f func([]byte) []byte) func(*memfs.FS, string) {
		return func(fs *memfs.FS, name string) { nodetest.RewriteFile(t, fs, name, f) }
	}
	return map[string]func(fs *memfs.FS, name string){
		"removed": func(fs *memfs.FS, name string) {
			if err := fs.Remove(name); err != nil {
				t.Fatal(err)
			}
		},
		"emptied":           changed(func([]byte) []byte { return nil }),
		"truncated by half": changed(func(b []byte) []byte { return b[:len(b)/2] }),
		"with a zeroed end": changed(func(b []byte) []byte { clear(b[max(0, len(b)-64):]); return b }),
	}
}

func testDerived(t *testing.T, fs *memfs.FS, name string, wantLines int, topic *metadata.Topic, id batch.ProducerID, want []byte) {
	var logs logtest.Buffer
	for start := range 2 {
		n := nodetest.OpenWithLog(t, fs, nodetest.SmallSegments(), &logs)
		if got, _ := nodetest.ReadAll(t, n, topic); !bytes.Equal(got, want) {
			t.Errorf("start %d: records differ: %d bytes, want %d", start, len(got), len(want))
		}
		for i := batch.Sequence(25); i < 30; i++ {
			if a := nodetest.Produce(t, n, topic, id, i); a.Err != nil || a.Base != batch.Offset(i) {
				t.Errorf("start %d: retry of batch %d: %+v", start, i, a)
			}
		}
		synctest.Wait()
		nodetest.Close(t, n)
	}
	if got := logs.Lines(filepath.Base(name)); got != wantLines || logs.Count("\n") != got {
		t.Errorf("%d lines name the file, want %d:\n%s", got, wantLines, &logs)
	}
}

// Whether all logs were read back since the machine booted decides how the next start judges an
// invalid tail. A corrupt log counts as read, and an unreadable one does not.
func TestRecoveryFinishesOnlyIfAllLogsWereRead(t *testing.T) {
	t.Parallel()
	mem := memfs.New()
	nodetest.CreateFilledTopics(t, mem, nodetest.Config)
	log := nodetest.FilesOf(t, mem, 1, ".log")[0]
	unreadable := errfs.Wrap(mem, errfs.PathSuffix(log, errfs.On(errfs.OpRead, errfs.EIO)))
	for i, start := range []struct {
		fs   vfs.FS
		boot byte
		same bool
	}{
		{mem, 1, true}, {unreadable, 2, false}, {mem, 2, false}, {mem, 2, true}, {mem, 3, false}, {mem, 3, true},
	} {
		if i == 4 {
			nodetest.RewriteFile(t, mem, log, func(b []byte) []byte { b[lastBatch(b)+70] ^= 1; return b })
		}
		n := nodetest.Open(t, start.fs, start.boot)
		if n.Parts().Dir.SameBoot != start.same {
			t.Errorf("start %d: sameBoot = %v, want the opposite", i, n.Parts().Dir.SameBoot)
		}
		nodetest.Close(t, n)
	}
}

// Inspect works on a copy without LOCK and leaves it unchanged. It fails on a directory that no
// node has used.
func TestInspectLeavesCopyUnchanged(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	nodetest.CreateFilledTopics(t, fs, nodetest.Config)
	if err := fs.Remove(filepath.Join(nodetest.Config.Dir, nodetest.LockName)); err != nil {
		t.Fatal(err)
	}
	before := nodetest.Listing(t, fs, nodetest.Config.Dir)
	found, err := offline.Inspect(nodetest.OfflineEnv(fs, 9), nodetest.Config.Dir)
	if err != nil || len(found.Groups) != 3 || len(found.Problems)+len(found.Warnings) > 0 || found.Groups[2].Next != 5 {
		t.Errorf("Inspect = %+v, %v", found, err)
	}
	if after := nodetest.Listing(t, fs, nodetest.Config.Dir); after != before {
		t.Errorf("directory changed from\n%s\nto\n%s", before, after)
	}
	if err := fs.MkdirAll("var/empty"); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"var/empty", "var/none"} {
		if _, err := offline.Inspect(nodetest.OfflineEnv(fs, 1), dir); err == nil {
			t.Errorf("Inspect(%s) succeeded, want an error", dir)
		}
		if _, err := offline.DiscardCorrupt(nodetest.OfflineEnv(fs, 1), dir, "corrupt", 0, nodetest.Confirmed, nodetest.Confirmed); err == nil {
			t.Errorf("DiscardCorrupt(%s) succeeded, want an error", dir)
		}
	}
	if names, err := fs.List("var/empty"); err != nil || len(names) > 0 {
		t.Errorf("empty directory now has %v, %v", names, err)
	}
}
