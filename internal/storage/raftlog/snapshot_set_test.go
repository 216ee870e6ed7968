package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// builtGroup returns an open group with the given number of non-empty segments, each with a
// snapshot.
func builtGroup(t testing.TB, mem *memfs.FS, fsys vfs.FS, segments int) *groupScript {
	t.Helper()
	c := newGroupScript(t, 7, mem, fsys)
	c.cfg.SegmentBytes, c.steady = 1<<20, true
	must(t, c.open(boot1))
	for n := range segments {
		if n > 0 {
			c.roll(t)
		}
		for first := c.last(); c.last() < first+4; {
			must(t, c.write())
		}
	}
	return c
}

func (c *groupScript) firsts() []raftid.Index {
	var firsts []raftid.Index
	for _, s := range c.log.Segments().Segments() {
		firsts = append(firsts, s.First)
	}
	return firsts
}

func (c *groupScript) path(first raftid.Index, suffix string) string {
	return filepath.Join(c.cfg.Dir, fmt.Sprintf("%020d%s", first, suffix))
}

// The newest snapshot is corrupted or truncated at each byte. The previous one gives the same
// state, and the segment is reported as missing its snapshot.
func TestCorruptSnapshotFallsBackToOlder(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 3)
	must(t, c.close())
	firsts := c.firsts()
	newest := firsts[2]
	content := []byte(filesOf(t, mem, c.cfg.Dir)[filepath.Base(c.path(newest, snapshot.Suffix))])
	corrupt := func(b []byte) {
		t.Helper()
		disk := mem.KillClone()
		must(t, disk.Remove(c.path(newest, snapshot.Suffix)))
		writeFile(t, disk, c.path(newest, snapshot.Suffix), b)
		l := c.reopen(t, disk, func(r Report) bool { return len(r.CorruptSnapshots) == 1 })
		if l.LoadedSnapshot().Index != firsts[1]-1 || !slices.Equal(l.MissingSnapshots(), []raftid.Index{newest}) || l.HasSnapshot(newest) {
			t.Fatalf("loaded snapshot at %d, missing %v; want the previous one and the newest segment", l.LoadedSnapshot().Index, l.MissingSnapshots())
		}
		c.checkLog(t, l)
		must(t, l.AddSnapshot(c.snap(newest-1)))
		if len(l.MissingSnapshots()) > 0 || !l.HasSnapshot(newest) {
			t.Fatal("snapshot is still missing after AddSnapshot")
		}
		must(t, l.Close())
		l = c.reopen(t, disk, func(r Report) bool { return len(r.CorruptSnapshots) == 0 })
		if l.LoadedSnapshot().Index != newest-1 {
			t.Fatalf("loaded snapshot at %d, want the rewritten one", l.LoadedSnapshot().Index)
		}
		c.checkLog(t, l)
		must(t, l.Close())
	}
	for i := range content {
		for _, mask := range []byte{1, 0xff} {
			flipped := slices.Clone(content)
			flipped[i] ^= mask
			corrupt(flipped)
		}
		corrupt(content[:i])
	}
}

// reopen opens the group on another disk.
func (c *groupScript) reopen(t testing.TB, disk vfs.FS, right func(Report) bool) *Log {
	t.Helper()
	state, _ := openState(t, disk, boot1)
	cfg := c.cfg
	cfg.FS, cfg.State = disk, state
	l, report, err := OpenGroup(cfg)
	must(t, err)
	if !right(report) {
		t.Fatalf("unexpected report %+v", report)
	}
	return l
}

func writeFile(t testing.TB, fsys vfs.FS, name string, b []byte) {
	t.Helper()
	f, err := fsys.Create(name)
	must(t, err)
	must(t, f.WriteVAt([][]byte{b}, 0))
	must(t, f.SyncData())
	must(t, f.Close())
	must(t, fsys.SyncDir(filepath.Dir(name)))
}

// A snapshot that is unreadable or belongs to another group or cluster is skipped. One of a newer
// format is an error instead.
func TestUnreadableOrForeignSnapshotIsSkipped(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 2)
	must(t, c.close())
	newest := c.firsts()[1]
	path := c.path(newest, snapshot.Suffix)
	unreadable := errfs.Wrap(mem.KillClone(), errfs.PathSuffix(filepath.Base(path), errfs.On(errfs.OpRead, errfs.EIO)))
	must(t, c.reopen(t, unreadable, func(r Report) bool {
		return len(r.CorruptSnapshots) == 1 && strings.Contains(r.CorruptSnapshots[0].Error(), path)
	}).Close())
	for _, change := range []func(*snapshot.Snapshot){func(b *snapshot.Snapshot) { b.Group++ }, func(b *snapshot.Snapshot) { b.Cluster[3]++ }} {
		disk, other := mem.KillClone(), c.snap(newest-1)
		change(&other)
		must(t, snapshot.Write(disk, c.cfg.Dir, other))
		must(t, c.reopen(t, disk, func(r Report) bool { return len(r.CorruptSnapshots) == 1 }).Close())
	}
	disk := mem.KillClone()
	newer := c.snap(newest - 1).AppendTo(nil)
	newer[17] = 3 // the format, followed by a new CRC
	binary.BigEndian.PutUint32(newer[12:], crc32.Checksum(slices.Concat(newer[:12], newer[16:]), castagnoli))
	must(t, disk.Remove(path))
	writeFile(t, disk, path, newer)
	state, _ := openState(t, disk, boot1)
	cfg := c.cfg
	cfg.FS, cfg.State = disk, state
	_, _, err := OpenGroup(cfg)
	if _, newer := errors.AsType[*seglog.NewerFormatError](err); !newer {
		t.Fatalf("newer snapshot: err = %v, want a *seglog.NewerFormatError", err)
	}
}

// Without a valid snapshot the group is corrupt and nothing is changed, unless the initial snapshot
// is known and the log still starts there.
func TestNoValidSnapshotNeedsInitialSnapshot(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 2)
	must(t, c.close())
	for _, how := range []string{"bad", "missing"} {
		disk := mem.KillClone()
		for _, first := range c.firsts() {
			must(t, disk.Remove(c.path(first, snapshot.Suffix)))
			if how == "bad" {
				writeFile(t, disk, c.path(first, snapshot.Suffix), []byte("OMQBASE1 no more"))
			}
		}
		state, _ := openState(t, disk, boot1)
		cfg := c.cfg
		cfg.FS, cfg.State = disk, state
		before := filesOf(t, disk, cfg.Dir)
		_, _, err := OpenGroup(cfg)
		if corruption, ok := errors.AsType[*snapshot.CorruptionError](err); !ok || !strings.HasPrefix(corruption.Path, cfg.Dir) {
			t.Fatalf("%s: %v", how, err)
		}
		if after := filesOf(t, disk, cfg.Dir); fmt.Sprint(after) != fmt.Sprint(before) {
			t.Fatalf("%s: files changed", how)
		}
		cfg.InitialSnapshot = new(c.snap(1))
		l, report, err := OpenGroup(cfg)
		must(t, err)
		if len(report.CorruptSnapshots) == 0 || !slices.Equal(l.MissingSnapshots(), c.firsts()[1:]) {
			t.Fatalf("%s: report = %+v, missing snapshots = %v", how, report, l.MissingSnapshots())
		}
		c.checkLog(t, l)
		must(t, l.Close())
		// without InitialSnapshot
		must(t, c.reopen(t, disk, func(Report) bool { return true }).Close())

		// The initial snapshot is useless for a log that starts later.
		must(t, disk.Remove(c.path(2, snapshot.Suffix)))
		must(t, disk.Rename(c.path(2, ".log"), c.path(2, ".gone")))
		if _, _, err = OpenGroup(cfg); err == nil {
			t.Fatalf("%s: opened although the first segment is missing", how)
		}
	}
}

// Raft is served the oldest snapshot from its file, and all entries after it.
func TestStorageStartsAtOldestSnapshot(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 4)
	must(t, c.close())
	must(t, c.open(boot1))
	l, firsts := c.log, c.firsts()
	check := func(oldest raftid.Index) {
		t.Helper()
		if first, err := l.FirstIndex(); err != nil || raftid.Index(first) != oldest+1 {
			t.Fatalf("FirstIndex = %d, want %d (err = %v)", first, oldest+1, err)
		}
		sent, err := l.Snapshot()
		must(t, err)
		m := sent.GetMetadata()
		snap, err := snapshot.Decode("snapshot", sent.GetData(), testSchema)
		must(t, err)
		if snap.LogStart != snap.NextOffset {
			t.Fatalf("log start offset in the snapshot = %d, want %d", snap.LogStart, snap.NextOffset)
		}
		if raftid.Index(m.GetIndex()) != oldest || m.GetTerm() != c.states[oldest-1].term || !bytes.Equal(snap.Body, c.states[oldest-1].body) ||
			!slices.Equal(m.GetConfState().GetVoters(), []uint64{uint64(logReplica)}) {
			t.Fatalf("Snapshot = %v, want index %d", sent, oldest)
		}
		if term, err := l.Term(uint64(oldest)); err != nil || term != c.states[oldest-1].term {
			t.Fatalf("Term of the oldest snapshot = %d, %v, want its term", term, err)
		}
		if _, err := l.Term(uint64(oldest) - 1); err != raft.ErrCompacted {
			t.Fatalf("Term before the oldest snapshot = %v, want ErrCompacted", err)
		}
		if _, err := l.Entries(uint64(oldest), uint64(oldest)+2, 100); err != raft.ErrCompacted {
			t.Fatalf("Entries at the oldest snapshot = %v, want ErrCompacted", err)
		}
		c.checkLog(t, l)
	}
	if l.LoadedSnapshot().Index != firsts[3]-1 {
		t.Fatalf("loaded snapshot at %d, want the newest", l.LoadedSnapshot().Index)
	}
	check(1)
	must(t, l.DropBefore(firsts[1]))
	check(firsts[1] - 1)
	must(t, l.DropBefore(firsts[1])) // again
	check(firsts[1] - 1)
	l.ReleaseSnapshotBody()
	if l.LoadedSnapshot().Body != nil || l.LoadedSnapshot().Index != firsts[3]-1 {
		t.Fatalf("after ReleaseSnapshotBody: %+v, want the same index and no body", l.LoadedSnapshot())
	}
	l.snap.Body = c.states[l.snap.Index-1].body // for checkLog

	// When the oldest snapshot is corrupt, the next one takes its place.
	must(t, mem.Remove(c.path(firsts[1], snapshot.Suffix)))
	writeFile(t, mem, c.path(firsts[1], snapshot.Suffix), []byte("nothing"))
	if sent, err := l.Snapshot(); err != nil || raftid.Index(sent.GetMetadata().GetIndex()) != firsts[2]-1 {
		t.Fatalf("unexpected Snapshot = %v, %v", sent, err)
	}
	check(firsts[2] - 1)
	must(t, c.close())
}

func TestAddSnapshotAndDropBeforeCheckArguments(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 3)
	l, firsts := c.log, c.firsts()
	if err := l.DropBefore(firsts[1] + 1); err == nil || !strings.Contains(err.Error(), "no snapshot") {
		t.Fatalf("DropBefore inside a segment = %v, want a missing snapshot error", err)
	}
	// inside a segment, as if the one that started there was truncated
	must(t, l.AddSnapshot(c.snap(firsts[1])))
	if l.HasSnapshot(firsts[1] + 1) {
		t.Fatal("snapshot was added without a segment")
	}
	wrong := c.snap(firsts[2] - 1)
	wrong.NextOffset++
	l, c.log = c.reopen(t, mem.KillClone(), func(Report) bool { return true }), nil
	wantPanic(t, "snapshot with a wrong offset", func() { _ = l.AddSnapshot(wrong) })
	l = c.reopen(t, mem.KillClone(), func(Report) bool { return true })
	must(t, l.DropBefore(firsts[2]))
	must(t, l.AddSnapshot(c.snap(firsts[1]-1))) // too late: the segment is dropped
	if l.HasSnapshot(firsts[1]) {
		t.Fatal("dropped segment has a snapshot")
	}
	must(t, l.Close())
	for name, err := range map[string]error{"add": l.AddSnapshot(c.snap(firsts[2] - 1)), "drop": l.DropBefore(firsts[2])} {
		if !errors.Is(err, fs.ErrClosed) {
			t.Errorf("%s after Close = %v, want fs.ErrClosed", name, err)
		}
	}
}

// Leftovers of a drop and of an unfinished snapshot are removed at startup; other files stay.
func TestOpenRemovesLeftoverSnapshots(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 2)
	c.put(t, logStartAt(c.states[len(c.states)-1].nextOffset))
	c.roll(t)
	firsts := c.firsts()
	must(t, c.log.DropBefore(firsts[2]))
	must(t, c.close())
	left := []string{c.path(2, snapshot.Suffix), c.path(firsts[1], snapshot.Suffix), c.path(firsts[2], snapshot.Suffix) + vfs.TemporarySuffix}
	stays := []string{c.path(2, snapshot.Suffix) + vfs.QuarantineSuffix, c.path(9, ".cut"), filepath.Join(c.cfg.Dir, "note")}
	for _, name := range append(slices.Clone(left), stays...) {
		writeFile(t, mem, name, []byte("x"))
	}
	must(t, c.open(boot1))
	files := filesOf(t, mem, c.cfg.Dir)
	for _, name := range left {
		if _, there := files[filepath.Base(name)]; there {
			t.Errorf("%s was not removed", name)
		}
	}
	for _, name := range stays {
		if _, there := files[filepath.Base(name)]; !there {
			t.Errorf("%s was removed", name)
		}
	}
	c.dropped, c.first = firsts[2], firsts[2]
	c.checkLog(t, c.log)
	must(t, c.close())
}

// Old segments may be missing only if the log start offset, in the snapshot or a later entry,
// covers them.
func TestSegmentsMayBeMissingOnlyBelowLogStart(t *testing.T) {
	mem := newStateFS(t)
	c := newGroupScript(t, 7, mem, mem)
	must(t, c.open(boot1))
	c.put(t, nil)
	c.put(t, storedBatch(0, 2, "a"))
	c.roll(t)
	c.put(t, storedBatch(1, 2, "b"))
	withoutStart := mem.KillClone()
	c.put(t, logStartAt(1))
	startInTail := mem.KillClone()
	c.roll(t)
	startInBase := mem.KillClone()
	must(t, c.close())
	for _, test := range []struct {
		name string
		disk *memfs.FS
		good bool
	}{
		{name: "no log start", disk: withoutStart, good: false},
		{name: "log start in an entry", disk: startInTail, good: true},
		{name: "log start in the snapshot", disk: startInBase, good: true},
	} {
		must(t, test.disk.Remove(c.path(2, ".log")))
		state, _ := openState(t, test.disk, boot1)
		cfg := c.cfg
		cfg.FS, cfg.State = test.disk, state
		l, _, err := OpenGroup(cfg)
		if _, corruption := errors.AsType[*seglog.CorruptionError](err); corruption == test.good || err != nil && !corruption {
			t.Fatalf("%s: %v", test.name, err)
		}
		if err == nil {
			must(t, l.Close())
		}
	}
}

// The loop reads while segments are dropped and snapshots are written in the background.
func TestStorageReadsDuringBackgroundDrop(t *testing.T) {
	mem := newStateFS(t)
	const segments = 12
	c := builtGroup(t, mem, mem, segments)
	must(t, c.close())
	must(t, c.open(boot1))
	l, firsts := c.log, c.firsts()
	var others sync.WaitGroup
	others.Go(func() {
		for _, first := range firsts[1:] {
			if err := l.DropBefore(first); err != nil {
				t.Error(err)
			}
		}
	})
	others.Go(func() {
		for range 3 {
			for _, first := range firsts {
				if err := l.AddSnapshot(c.snap(first - 1)); err != nil {
					t.Error(err)
				}
			}
		}
	})
	for first := uint64(0); first < uint64(firsts[segments-1]); {
		var err error
		if first, err = l.FirstIndex(); err != nil {
			t.Fatal(err)
		}
		for i := first - 1; i < first+3; i++ {
			if _, err := l.Term(i); err != nil && err != raft.ErrCompacted {
				t.Fatalf("term of %d: %v", i, err)
			}
			if _, err := l.Entries(i, i+2, 1000); err != nil && err != raft.ErrCompacted {
				t.Fatalf("entry %d: %v", i, err)
			}
		}
		if sent, err := l.Snapshot(); err != nil || sent.GetMetadata().GetIndex() < first-1 {
			t.Fatalf("unexpected Snapshot = %v, %v", sent, err)
		}
	}
	others.Wait()
	must(t, c.close())
}

// A failed AddSnapshot changes nothing, leaves nothing on a full disk, and succeeds on retry.
func TestFailedAddSnapshotCanBeRetried(t *testing.T) {
	for _, failure := range []errfs.Injector{errfs.ENOSPC, errfs.ShortWrite(30, syscall.ENOSPC), errfs.EIO} {
		for _, kind := range []errfs.Kind{errfs.OpCreate, errfs.OpWrite, errfs.OpSyncData, errfs.OpRename} {
			mem := newStateFS(t)
			armed := false
			c := builtGroup(t, mem, errfs.Wrap(mem, errfs.On(kind, injectEachIf(func(op errfs.Op) error {
				if armed {
					return failure.Inject(op)
				}
				return nil
			}))), 2)
			first := c.firsts()[1]
			must(t, mem.Remove(c.path(first, snapshot.Suffix)))
			c.log.snapshots.remove(func(index raftid.Index) bool { return index == first-1 })
			armed = true
			err := c.log.AddSnapshot(c.snap(first - 1))
			if err == nil || errors.Is(err, vfs.ErrDiskFull) != vfs.IsDiskFull(err) || c.log.HasSnapshot(first) {
				t.Fatalf("%v %s: %v", failure, kind, err)
			}
			if _, left := filesOf(t, mem, c.cfg.Dir)[filepath.Base(c.path(first, snapshot.Suffix))+vfs.TemporarySuffix]; left && vfs.IsDiskFull(err) {
				t.Fatalf("%v %s: temporary file is left on the full disk", failure, kind)
			}
			armed = false
			must(t, c.log.AddSnapshot(c.snap(first-1)))
			must(t, c.close())
		}
	}
}
