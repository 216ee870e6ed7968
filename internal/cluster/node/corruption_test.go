package node

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// smallSegments makes a short test produce several segments and snapshots.
func smallSegments() Config {
	cfg := config
	cfg.Settings.SegmentEntries = 8
	return cfg
}

// rewriteFile durably replaces a file's content with the result of f.
func rewriteFile(t testing.TB, fs vfs.FS, name string, f func([]byte) []byte) {
	t.Helper()
	b := f(bytes.Clone(content(t, fs, name)))
	file, err := fs.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	_, err = file.WriteAt(b, 0)
	if err = errors.Join(err, file.Truncate(int64(len(b))), file.SyncData(), file.Close()); err != nil {
		t.Fatal(err)
	}
}

// readAll returns the bytes and base offsets of all batches in partition 0 of a topic.
func readAll(t testing.TB, n *Node, topic *metadata.Topic) (all []byte, offsets []batch.Offset) {
	t.Helper()
	p, ok := n.Partition(topic.ID, 0)
	if !ok {
		t.Fatalf("topic %s has no partition 0 here", topic.Name)
	}
	all, err := p.Read(nil, p.Status().LogStart, 1<<30, true)
	if err != nil {
		t.Fatalf("read %s: %v", topic.Name, err)
	}
	for left := all; len(left) > 0; left = left[12+binary.BigEndian.Uint32(left[8:]):] {
		offsets = append(offsets, batch.Offset(binary.BigEndian.Uint64(left)))
	}
	return all, offsets
}

func openWithLog(t testing.TB, fs vfs.FS, cfg Config, logs *logtest.Buffer) *Node {
	t.Helper()
	e := env(t, fs, 1)
	e.Logger = logs.Logger()
	n, err := Open(t.Context(), e, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// lastBatch returns the position of the last batch that produce wrote to a segment.
func lastBatch(b []byte) int { return bytes.LastIndex(b, []byte("record")) - batch.HeaderSize }

// createFilledTopics leaves a closed node with the topics "corrupt" and "intact", each with five
// batches of the returned producer.
func createFilledTopics(t testing.TB, fs vfs.FS, cfg Config) (id batch.ProducerID) {
	t.Helper()
	n := openWith(t, fs, cfg)
	id = producerID(t, n)
	for _, name := range []string{"corrupt", "intact"} {
		topic := create(t, n, name, 1)
		for i := range batch.Sequence(5) {
			if a := produce(t, n, topic, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
	}
	closeNode(t, n)
	return id
}

// A corrupt partition rejects writes and reports the location, while the node and its other
// partition serve. After offline.DiscardCorrupt it serves again and accepts an unknown producer at
// any sequence.
func TestCorruptPartitionIsOfflineUntilDiscarded(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	id := createFilledTopics(t, fs, config)
	log := filesOf(t, fs, 1, ".log")[0]
	var position int
	rewriteFile(t, fs, log, func(b []byte) []byte {
		position = lastBatch(b)
		b[len(b)-1] ^= 1
		return b
	})
	where := fmt.Sprintf("%s is corrupt at byte %d", filepath.Base(log), position)

	var logs logtest.Buffer
	n := openWithLog(t, fs, config, &logs)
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
	wantOffline(produce(t, n, corrupt, id, 4).Err)
	wantOffline(produce(t, n, corrupt, id, 5).Err)
	p, _ := n.Partition(corrupt.ID, 0)
	if _, offsets := readAll(t, n, corrupt); len(offsets) != 4 {
		t.Errorf("batches before the corruption = %v, want 0 to 3", offsets)
	}
	if _, err := p.Read(nil, 4, 1000, true); !errors.Is(err, partition.ErrCorrupt) || !strings.Contains(err.Error(), where) {
		t.Errorf("read of the corrupt batch = %v, want ErrCorrupt with %q", err, where)
	}
	if st := p.Status(); st.Ready || st.Offline == nil || st.Term != 2 {
		// the term in which it was filled
		t.Errorf("status = %+v, want offline in term 2", st)
	}
	if a := produce(t, n, intact, id, 4); a.Err != nil || a.Base != 4 {
		t.Errorf("retry on the other partition: %+v", a)
	}
	if _, err := offline.Inspect(offlineEnv(fs, 1), config.Dir); !errors.Is(err, datadir.ErrInUse) {
		t.Errorf("Inspect of a running node = %v, want ErrInUse", err)
	}
	closeNode(t, n)

	testDiscardCorrupt(t, fs, filepath.Base(log), position)

	n = open(t, fs, 1)
	defer closeNode(t, n)
	if _, offsets := readAll(t, n, corrupt); len(offsets) != 4 || offsets[3] != 3 {
		t.Errorf("batches after the discard = %v, want 0 to 3", offsets)
	}
	if a := produce(t, n, corrupt, id+1<<32, 17); a.Err != nil || a.Base != 4 {
		t.Errorf("unknown producer at sequence 17 after the discard: %+v, want offset 4", a)
	}
	if a := produce(t, n, corrupt, id, 3); a.Err != nil || a.Base != 3 || a.Decision.Outcome != dedupe.Duplicate {
		t.Errorf("retry of a kept batch: %+v, want a duplicate at offset 3", a)
	}
	if len(filesOf(t, fs, 1, ".cut")) == 0 {
		t.Error("discarded data has no quarantine file")
	}
}

// testDiscardCorrupt inspects and repairs the partition "corrupt", and checks that other partitions
// are rejected.
func testDiscardCorrupt(t *testing.T, fs vfs.FS, file string, position int) {
	t.Helper()
	e := offlineEnv(fs, 1)
	found, err := offline.Inspect(e, config.Dir)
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
		if _, err := offline.DiscardCorrupt(e, config.Dir, c.topic, c.partition, confirmed, confirmed); err == nil || (c.topic != "intact") != errors.Is(err, metadata.ErrUnknownTopic) {
			t.Errorf("DiscardCorrupt(%s/%d) = %v, want a rejection", c.topic, c.partition, err)
		}
	}
	lost, err := offline.DiscardCorrupt(e, config.Dir, "corrupt", 0, confirmed, confirmed)
	if err != nil || lost.Partition.Loss.First() != 4 || lost.Partition.Loss.Records() != 1 {
		t.Fatalf("DiscardCorrupt = %+v, %v, want the loss of offset 4", lost, err)
	}
	if found, err = offline.Inspect(e, config.Dir); err != nil || !found.Groups[1].Opens || len(found.Groups[1].Findings) > 0 {
		t.Errorf("Inspect after the discard = %+v, %v, want no findings", found.Groups[1], err)
	}
}

// Missing or unreadable files take only their own partition offline.
func TestUnreadablePartitionGoesOfflineAlone(t *testing.T) {
	t.Parallel()
	const corruptGroup = 1 // the Raft group of topic "corrupt"
	dir := filepath.Join(config.Dir, groupsName, datadir.GroupName(corruptGroup))
	removeAll := func(t *testing.T, fs *memfs.FS, suffix string) {
		for _, name := range filesOf(t, fs, corruptGroup, suffix) {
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
			foreign := content(t, fs, filesOf(t, fs, 2, ".log")[0])
			rewriteFile(t, fs, filesOf(t, fs, corruptGroup, ".log")[0], func([]byte) []byte { return foreign })
			return fs
		}},
		{"truncated below the recovery point", func(t *testing.T, fs *memfs.FS) vfs.FS {
			rewriteFile(t, fs, filesOf(t, fs, corruptGroup, ".log")[0], func(b []byte) []byte { return b[:lastBatch(b)] })
			return fs
		}},
		{"read error", func(t *testing.T, fs *memfs.FS) vfs.FS {
			return errfs.Wrap(fs, errfs.PathSuffix(filesOf(t, fs, corruptGroup, ".log")[0], errfs.On(errfs.OpRead, errfs.EIO)))
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := memfs.New()
			id := createFilledTopics(t, mem, config)
			fs := c.do(t, mem)
			var logs logtest.Buffer
			n := openWithLog(t, fs, config, &logs)
			for name, want := range map[string]error{"corrupt": raftgroup.ErrOffline, "intact": nil} {
				topic, _ := n.Topics().ByName(name)
				if a := produce(t, n, topic, id, 4); !errors.Is(a.Err, want) {
					t.Errorf("produce to %s = %+v", name, a)
				}
			}
			if got := logs.Count("level=ERROR"); got != 1 || logs.Count("is corrupt and stays offline") != 1 || logs.Count(datadir.GroupName(corruptGroup)) == 0 {
				t.Errorf("%d errors logged, want one naming the partition:\n%s", got, &logs)
			}
			deleteTopic(t, n, "corrupt") // the way out if nothing can be saved
			awaitRemoval(t, n)
			create(t, n, "corrupt", 1)
			closeNode(t, n)
			closeNode(t, open(t, mem, 1))
		})
	}
}

// stateFileOf returns the path of a stopped node's state file.
func stateFileOf(t *testing.T, fs vfs.FS) string {
	t.Helper()
	names, err := fs.List(config.Dir)
	at := slices.IndexFunc(names, func(name string) bool { return strings.HasPrefix(name, "state-") })
	if at < 0 {
		t.Fatalf("no state file in %v: %v", names, err)
	}
	return filepath.Join(config.Dir, names[at])
}

// A corrupt metadata group or state file fails the start and changes nothing. In particular,
// partitions that the metadata has lost are not mistaken for deleted ones.
func TestCorruptMetadataFailsStart(t *testing.T) {
	t.Parallel()
	metadataFiles := func(t *testing.T, fs *memfs.FS) []string { return filesOf(t, fs, metadataGroup, "") }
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
				rewriteFile(t, fs, name, func([]byte) []byte { return nil })
			}
		}},
		{"flipped bit in the metadata log", func(t *testing.T, fs *memfs.FS) {
			rewriteFile(t, fs, filesOf(t, fs, metadataGroup, ".log")[0], func(b []byte) []byte { b[200] ^= 1; return b })
		}},
		{"metadata log without entries", func(t *testing.T, fs *memfs.FS) {
			rewriteFile(t, fs, filesOf(t, fs, metadataGroup, ".log")[0], func(b []byte) []byte { return b[:96] })
		}},
		{"flipped bit in the state file", func(t *testing.T, fs *memfs.FS) {
			rewriteFile(t, fs, stateFileOf(t, fs), func(b []byte) []byte { b[100] ^= 1; return b })
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			fs := memfs.New()
			createFilledTopics(t, fs, config)
			c.do(t, fs)
			before := listing(t, fs, config.Dir)
			if _, err := Open(t.Context(), env(t, fs, 1), config); !errors.Is(err, datadir.ErrCorrupt) {
				t.Errorf("Open = %v, want ErrCorrupt", err)
			}
			found, err := offline.Inspect(offlineEnv(fs, 1), config.Dir)
			if err != nil || len(found.Problems) != 1 {
				t.Errorf("Inspect = %+v, %v", found.Problems, err)
			}
			if _, err := offline.DiscardCorrupt(offlineEnv(fs, 1), config.Dir, "corrupt", 0, confirmed, confirmed); !errors.Is(err, datadir.ErrCorrupt) {
				t.Errorf("DiscardCorrupt = %v, want ErrCorrupt", err)
			}
			if after := listing(t, fs, config.Dir); after != before {
				t.Errorf("directory changed from\n%s\nto\n%s", before, after)
			}
		})
	}
}

// listing returns the name, size and checksum of each file below dir.
func listing(t testing.TB, fs vfs.FS, dir string) string {
	t.Helper()
	names, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, name := range names {
		path := filepath.Join(dir, name)
		if _, err := fs.List(path); err == nil {
			all.WriteString(listing(t, fs, path))
		} else if name != diskspace.ReserveFile {
			b := content(t, fs, path)
			fmt.Fprintf(&all, "%s %d %x\n", path, len(b), crc32.ChecksumIEEE(b))
		}
	}
	return all.String()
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
		cfg := smallSegments()
		cfg.Settings.WALBytes = 0 // so that every entry is indexed
		n := openWith(t, mem, cfg)
		id, topic = producerID(t, n), create(t, n, "payments", 1)
		for i := range batch.Sequence(30) {
			if a := produce(t, n, topic, id, i); a.Err != nil {
				t.Fatal(a.Err)
			}
			synctest.Wait() // until any pending snapshot is written
		}
		var offsets []batch.Offset
		if want, offsets = readAll(t, n, topic); len(offsets) != 30 {
			t.Fatalf("batches = %v, want 30", offsets)
		}
		killed = mem.KillClone()
		closeNode(t, n)
	})
	files := 0
	for _, g := range []seglog.GroupID{metadataGroup, 1} {
		for _, suffix := range []string{".idx", ".base"} {
			names := filesOf(t, killed, g, suffix)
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
		return func(fs *memfs.FS, name string) { rewriteFile(t, fs, name, f) }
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
		n := openWithLog(t, fs, smallSegments(), &logs)
		if got, _ := readAll(t, n, topic); !bytes.Equal(got, want) {
			t.Errorf("start %d: records differ: %d bytes, want %d", start, len(got), len(want))
		}
		for i := batch.Sequence(25); i < 30; i++ {
			if a := produce(t, n, topic, id, i); a.Err != nil || a.Base != batch.Offset(i) {
				t.Errorf("start %d: retry of batch %d: %+v", start, i, a)
			}
		}
		synctest.Wait()
		closeNode(t, n)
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
	createFilledTopics(t, mem, config)
	log := filesOf(t, mem, 1, ".log")[0]
	unreadable := errfs.Wrap(mem, errfs.PathSuffix(log, errfs.On(errfs.OpRead, errfs.EIO)))
	for i, start := range []struct {
		fs   vfs.FS
		boot byte
		same bool
	}{
		{mem, 1, true}, {unreadable, 2, false}, {mem, 2, false}, {mem, 2, true}, {mem, 3, false}, {mem, 3, true},
	} {
		if i == 4 {
			rewriteFile(t, mem, log, func(b []byte) []byte { b[lastBatch(b)+70] ^= 1; return b })
		}
		n := open(t, start.fs, start.boot)
		if n.dir.SameBoot != start.same {
			t.Errorf("start %d: sameBoot = %v, want the opposite", i, n.dir.SameBoot)
		}
		closeNode(t, n)
	}
}

// Inspect works on a copy without LOCK and leaves it unchanged. It fails on a directory that no
// node has used.
func TestInspectLeavesCopyUnchanged(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	createFilledTopics(t, fs, config)
	if err := fs.Remove(filepath.Join(config.Dir, lockName)); err != nil {
		t.Fatal(err)
	}
	before := listing(t, fs, config.Dir)
	found, err := offline.Inspect(offlineEnv(fs, 9), config.Dir)
	if err != nil || len(found.Groups) != 3 || len(found.Problems)+len(found.Warnings) > 0 || found.Groups[2].Next != 5 {
		t.Errorf("Inspect = %+v, %v", found, err)
	}
	if after := listing(t, fs, config.Dir); after != before {
		t.Errorf("directory changed from\n%s\nto\n%s", before, after)
	}
	if err := fs.MkdirAll("var/empty"); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"var/empty", "var/none"} {
		if _, err := offline.Inspect(offlineEnv(fs, 1), dir); err == nil {
			t.Errorf("Inspect(%s) succeeded, want an error", dir)
		}
		if _, err := offline.DiscardCorrupt(offlineEnv(fs, 1), dir, "corrupt", 0, confirmed, confirmed); err == nil {
			t.Errorf("DiscardCorrupt(%s) succeeded, want an error", dir)
		}
	}
	if names, err := fs.List("var/empty"); err != nil || len(names) > 0 {
		t.Errorf("empty directory now has %v, %v", names, err)
	}
}

// Corruption that clients hit repeatedly is logged once per location, up to a limit.
func TestCorruptionIsLoggedOncePerLocation(t *testing.T) {
	t.Parallel()
	var logs logtest.Buffer
	h := host{logger: logs.Logger()}
	for range 3 {
		for place := range maxCorruptionLogs + 5 {
			h.ReportCorruption(fmt.Errorf("byte %d", place))
		}
	}
	if got := logs.Count("level=ERROR"); got != maxCorruptionLogs {
		t.Errorf("%d lines, want %d", got, maxCorruptionLogs)
	}
}
