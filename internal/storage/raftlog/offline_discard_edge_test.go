package raftlog

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// discardAndOpen calls DiscardCorrupt twice and opens the group.
func discardAndOpen(t *testing.T, cfg Config, what string) *Log {
	t.Helper()
	for n := range 2 {
		if err := discardAsPlanned(cfg); err != nil && !strings.Contains(err.Error(), "not corrupt") {
			t.Errorf("%s: DiscardCorrupt call %d: %v", what, n+1, err)
		}
	}
	l, _, err := OpenGroup(cfg)
	if err != nil {
		t.Fatalf("%s: open: %v", what, err)
	}
	t.Cleanup(func() { must(t, l.Close()) })
	return l
}

// corruptByte overwrites one byte of a file.
func corruptByte(t *testing.T, disk *memfs.FS, path string, at int64) {
	t.Helper()
	f, err := disk.Open(path)
	must(t, err)
	_, err = f.WriteAt([]byte{0xee}, at)
	must(t, err)
	must(t, f.Close())
}

// Retention raises the log start offset with an entry in the newest segment and drops the older
// segments. A byte before that entry is then corrupted, so the entry is discarded and the snapshot
// predates it.
func TestDiscardKeepsLogStart(t *testing.T) {
	mem := newStateFS(t)
	c := newGroupScript(t, 1, mem, mem)
	c.cfg.SegmentBytes = 1 << 20
	must(t, c.open(boot1))
	put := func() {
		c.put(t, storedBatch(c.states[len(c.states)-1].nextOffset, 1, strings.Repeat("x", 50)))
	}
	put()
	put()
	c.roll(t)
	put()
	put()
	second := c.firsts()[1]
	c.put(t, logStartAt(c.states[second-2].nextOffset))
	must(t, c.log.DropBefore(second))
	must(t, c.close())
	disk := mem.KillClone()
	corruptByte(t, disk, c.path(second, ".log"), 96+61+10)
	l := discardAndOpen(t, (&closedGroup{groupScript: c, disk: disk}).on(t, disk, boot1), "log start")
	if first, start := l.Segments().FirstOffset(), l.LoadedSnapshot().LogStart; start != first {
		t.Errorf("log starts at offset %d, but the snapshot has log start offset %d", first, start)
	}
}

// The only segment is missing, but its index exists.
func TestDiscardWithOrphanedIndex(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 1)
	must(t, c.close())
	must(t, mem.Remove(c.path(2, ".log")))
	discardAndOpen(t, (&closedGroup{groupScript: c}).on(t, mem, boot1), "orphaned index")
}

// A crash between removing segments and removing their snapshots leaves a snapshot without a
// segment, and the remaining segment's snapshot is missing. The log is intact.
func TestDiscardSkipsLeftoverSnapshot(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 3)
	c.put(t, logStartAt(c.states[len(c.states)-1].nextOffset))
	third := c.firsts()[2]
	must(t, c.log.segments.DropBefore(third)) // the process crashes here
	must(t, c.close())
	must(t, mem.Remove(c.path(third, snapshot.Suffix)))
	cfg := (&closedGroup{groupScript: c}).on(t, mem, boot1)
	if i := Inspect(cfg); i.Loss.Records() > 0 {
		t.Errorf("entries %d to %d are intact, but loss = %+v", third, c.last(), i.Loss)
	}
	l := discardAndOpen(t, cfg, "leftover snapshot")
	if first, last := l.segments.FirstIndex(), l.segments.LastIndex(); first != third || last != c.last()+2 {
		t.Errorf("entries %d to %d were intact, but the log now has %d to %d", third, c.last(), first, last)
	}
}

// No segment is readable but an older snapshot is, so the whole log is lost.
func TestInspectReportsLossOfWholeLog(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 3)
	c.put(t, logStartAt(c.states[len(c.states)-1].nextOffset))
	second, third := c.firsts()[1], c.firsts()[2]
	must(t, c.log.segments.DropBefore(third))
	must(t, c.close())
	must(t, mem.Remove(c.path(third, snapshot.Suffix)))
	must(t, mem.Remove(c.path(third, ".idx")))
	corruptByte(t, mem, c.path(third, ".log"), 5)
	cfg := (&closedGroup{groupScript: c}).on(t, mem, boot1)
	i := Inspect(cfg)
	if want := c.states[second-2].nextOffset; !i.Salvageable || !i.Loss.Truncates || i.Loss.Kept().Next != want {
		t.Errorf("loss = %+v, salvageable = %t, want the loss of everything from offset %d", i.Loss, i.Salvageable, want)
	}
	discardAndOpen(t, cfg, "all")
}

// The only segment has a corrupt header and no index, so nothing of the log remains. The process or
// machine crashes before each operation.
func TestDiscardOfWholeLogResumesAfterCrash(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 1)
	must(t, c.close())
	must(t, mem.Remove(c.path(2, ".idx")))
	corruptByte(t, mem, c.path(2, ".log"), 5)
	type end struct {
		disk *memfs.FS
		boot [16]byte
		op   errfs.Op
	}
	var ends []end
	rng := rand.New(rand.NewPCG(3, 3))
	p := &closedGroup{groupScript: c}
	cfg := p.on(t, errfs.Wrap(mem, hook(func(op errfs.Op) {
		if op.Kind != errfs.OpRead && op.Kind != errfs.OpList && op.Kind != errfs.OpSize {
			ends = append(ends, end{mem.KillClone(), boot1, op}, end{mem.CrashClone(50, rng), boot2, op})
		}
	})), boot1)
	must(t, discardAsPlanned(cfg))
	for _, e := range ends {
		t.Run("", func(t *testing.T) {
			cfg := p.on(t, e.disk, e.boot)
			discardAndOpen(t, cfg, fmt.Sprintf("crash before %v", e.op))
		})
	}
}

// A recovery point taken while the newest segment is empty names that segment. If its header or
// first entry is corrupt, the file is discarded, and the recovery point must be cleared although
// its entry is kept.
func TestDiscardClearsRecoveryPointInRemovedSegment(t *testing.T) {
	for _, at := range []int64{5, 100} { // header, first entry
		mem := newStateFS(t)
		c := builtGroup(t, mem, mem, 2)
		c.term++
		e := entry(uint64(c.last())+1, c.term, nil)
		c.states = append(c.states, c.states[len(c.states)-1].after(e))
		c.log.Staged([]*pb.Entry{e})
		must(t, c.w.flushNow([]*pb.Message{storageAppend(c.term, uint64(logReplica), uint64(c.last()), e), nil}))
		must(t, c.flush.recorder.write()) // one second later
		for range 3 {
			c.put(t, []byte(EncodeCommand(17, make([]byte, 8))))
		}
		firsts := c.firsts()
		last := firsts[len(firsts)-1]
		disk := mem.KillClone() // before the next recovery point
		corruptByte(t, disk, c.path(last, ".log"), at)
		p := &closedGroup{groupScript: c, disk: disk, firsts: firsts}
		discardAndOpen(t, p.on(t, disk, boot1), "recovery point")
		must(t, c.close())
	}
}

// The only segment has no record, as in a partition that gets only duplicates. The entries after the
// corruption must not be kept at the cost of the snapshot.
func TestDiscardKeepsSnapshotIfNoRecordFollows(t *testing.T) {
	mem := newStateFS(t)
	c := newGroupScript(t, 1, mem, mem)
	c.cfg.SegmentBytes = 1 << 20
	must(t, c.open(boot1))
	c.put(t, storedBatch(0, 1, "x"))
	c.roll(t)
	for range 3 {
		c.put(t, logStartAt(1))
	}
	second := c.firsts()[1]
	must(t, c.log.DropBefore(second))
	must(t, c.close())
	const header, frame = 96, 48
	for entry := range int64(3) {
		disk := mem.KillClone()
		corruptByte(t, disk, c.path(second, ".log"), header+(entry+1)*frame-1)
		l := discardAndOpen(t, (&closedGroup{groupScript: c, disk: disk}).on(t, disk, boot1), "no records")
		if snap := l.LoadedSnapshot(); snap.Index != second-1 || string(snap.Body) == emptyBody {
			t.Errorf("entry %d is corrupt: the snapshot at index %d has the body %q", entry, snap.Index, snap.Body)
		}
	}
}
