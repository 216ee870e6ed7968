package offlinelog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// discardAndOpen calls DiscardCorrupt twice and opens the group.
func discardAndOpen(t *testing.T, cfg raftlog.Config, what string) *raftlog.Log {
	t.Helper()
	for n := range 2 {
		if err := discardAsPlanned(cfg); err != nil && !strings.Contains(err.Error(), "not corrupt") {
			t.Errorf("%s: DiscardCorrupt call %d: %v", what, n+1, err)
		}
	}
	l, _, err := raftlog.OpenGroup(cfg)
	if err != nil {
		t.Fatalf("%s: open: %v", what, err)
	}
	t.Cleanup(func() { must(t, l.Close()) })
	return l
}

// Retention raises the log start offset with an entry in the newest segment and drops the older
// segments. A byte before that entry is then corrupted, so the entry is discarded and the snapshot
// predates it.
func TestDiscardKeepsLogStart(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := newGroupScript(t, 1, mem, 1<<20)
	put := func() { c.putRecord(strings.Repeat("x", 50)) }
	put()
	put()
	c.roll()
	put()
	put()
	second := c.firsts()[1]
	c.putLogStart(c.states[second-2].nextOffset)
	must(t, c.log.DropBefore(second))
	c.close()
	disk := mem.KillClone()
	vfstest.Overwrite(t, disk, c.path(second, ".log"), 96+61+10, []byte{0xee})
	l := discardAndOpen(t, (&closedGroup{groupScript: c, disk: disk}).on(t, disk, boot1), "log start")
	if first, start := l.Segments().FirstOffset(), l.LoadedSnapshot().LogStart; start != first {
		t.Errorf("log starts at offset %d, but the snapshot has log start offset %d", first, start)
	}
}

// The only segment is missing, but its index exists.
func TestDiscardWithOrphanedIndex(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := builtGroup(t, mem, 1)
	c.close()
	must(t, mem.Remove(c.path(2, ".log")))
	discardAndOpen(t, (&closedGroup{groupScript: c}).on(t, mem, boot1), "orphaned index")
}

// A crash between removing segments and removing their snapshots leaves a snapshot without a
// segment, and the remaining segment's snapshot is missing. The log is intact.
func TestDiscardSkipsLeftoverSnapshot(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := builtGroup(t, mem, 3)
	c.putLogStart(c.end().nextOffset)
	third := c.firsts()[2]
	must(t, c.log.Segments().DropBefore(third)) // the process crashes here
	c.close()
	must(t, mem.Remove(c.path(third, snapshot.Suffix)))
	cfg := (&closedGroup{groupScript: c}).on(t, mem, boot1)
	if i := Inspect(cfg); i.Loss.Records() > 0 {
		t.Errorf("entries %d to %d are intact, but loss = %+v", third, c.last(), i.Loss)
	}
	l := discardAndOpen(t, cfg, "leftover snapshot")
	if first, last := l.Segments().FirstIndex(), l.Segments().LastIndex(); first != third || last != c.last()+2 {
		t.Errorf("entries %d to %d were intact, but the log now has %d to %d", third, c.last(), first, last)
	}
}

// No segment is readable but an older snapshot is, so the whole log is lost.
func TestInspectReportsLossOfWholeLog(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := builtGroup(t, mem, 3)
	c.putLogStart(c.end().nextOffset)
	second, third := c.firsts()[1], c.firsts()[2]
	must(t, c.log.Segments().DropBefore(third))
	c.close()
	must(t, mem.Remove(c.path(third, snapshot.Suffix)))
	must(t, mem.Remove(c.path(third, ".idx")))
	vfstest.Overwrite(t, mem, c.path(third, ".log"), 5, []byte{0xee})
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
	mem := vfstest.NewDisk(t, stateDir)
	c := builtGroup(t, mem, 1)
	c.close()
	must(t, mem.Remove(c.path(2, ".idx")))
	vfstest.Overwrite(t, mem, c.path(2, ".log"), 5, []byte{0xee})
	type end struct {
		disk *memfs.FS
		boot [16]byte
		op   errfs.Op
	}
	var ends []end
	rng := rand.New(rand.NewPCG(3, 3))
	p := &closedGroup{groupScript: c}
	cfg := p.on(t, errfs.Wrap(mem, vfstest.Hook(func(op errfs.Op) {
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
		mem := vfstest.NewDisk(t, stateDir)
		c := builtGroup(t, mem, 2)
		c.beginTerm()
		must(t, c.log.Segments().Roll())
		c.recordEnd() // one second later
		for range 3 {
			c.put(frame(seglog.KindClock, 0))
		}
		firsts := c.firsts()
		last := firsts[len(firsts)-1]
		disk := mem.KillClone() // before the next recovery point
		vfstest.Overwrite(t, disk, c.path(last, ".log"), at, []byte{0xee})
		p := &closedGroup{groupScript: c, disk: disk, firsts: firsts}
		discardAndOpen(t, p.on(t, disk, boot1), "recovery point")
		c.close()
	}
}

// The only segment has no record, as in a partition that gets only duplicates. The entries after the
// corruption must not be kept at the cost of the snapshot.
func TestDiscardKeepsSnapshotIfNoRecordFollows(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := newGroupScript(t, 1, mem, 1<<20)
	c.putRecord("x")
	c.roll()
	for range 3 {
		c.putLogStart(1)
	}
	second := c.firsts()[1]
	must(t, c.log.DropBefore(second))
	c.close()
	const header, frame = 96, 48
	for entry := range int64(3) {
		disk := mem.KillClone()
		vfstest.Overwrite(t, disk, c.path(second, ".log"), header+(entry+1)*frame-1, []byte{0xee})
		l := discardAndOpen(t, (&closedGroup{groupScript: c, disk: disk}).on(t, disk, boot1), "no records")
		if snap := l.LoadedSnapshot(); snap.Index != second-1 || string(snap.Body) == emptyBody {
			t.Errorf("entry %d is corrupt: the snapshot at index %d has the body %q", entry, snap.Index, snap.Body)
		}
	}
}

// However much of a move DiscardCorrupt removes, the replica must start as the only member.
func TestDiscardLeavesMovedReplicaAlone(t *testing.T) {
	const self, other = uint64(logReplica), uint64(logReplica) + 1<<32
	single := func(kind pb.ConfChangeType, id uint64) *pb.ConfChangeSingle {
		return &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(id)}
	}
	intact := vfstest.NewDisk(t, stateDir)
	c := newGroupScript(t, 1, intact, 1<<20)
	founded := c.snap(1)
	founded.Members.Voters = []uint64{other}
	must(t, snapshot.Write(intact, c.cfg.Dir, founded))

	// Each entry has a segment of its own, without a snapshot.
	c.beginTerm()
	for _, change := range []*pb.ConfChangeV2{
		{Changes: []*pb.ConfChangeSingle{single(pb.ConfChangeAddLearnerNode, self)}},
		{
			Transition: pb.ConfChangeTransitionJointExplicit.Enum(),
			Changes:    []*pb.ConfChangeSingle{single(pb.ConfChangeAddNode, self), single(pb.ConfChangeAddLearnerNode, other)},
		},
		{},
		{Changes: []*pb.ConfChangeSingle{single(pb.ConfChangeRemoveNode, other)}},
	} {
		must(t, c.log.Segments().Roll())
		c.put(seglog.Entry{Kind: seglog.KindConfChangeV2, Version: 1, Data: snapshot.EncodeChange(change)})
	}
	_, err := c.cfg.State.SetCommit(1, c.last())
	must(t, errors.Join(err, c.log.Segments().Roll()))
	c.put(seglog.Entry{Kind: seglog.KindEmpty, Version: 1})
	c.close()

	p := &closedGroup{groupScript: c}
	for lost := range raftid.Index(6) {
		for what, corrupt := range map[string]func(*memfs.FS){
			"end": func(disk *memfs.FS) {
				vfstest.Overwrite(t, disk, c.path(2+lost, ".log"), seglog.HeaderBytes+30, []byte{0xee})
			},
			"start": func(disk *memfs.FS) {
				must(t, disk.Remove(c.path(2, snapshot.Suffix)))
				for i := range lost {
					must(t, errors.Join(disk.Remove(c.path(2+i, ".log")), disk.Remove(c.path(2+i, ".idx"))))
				}
			},
		} {
			disk := intact.CrashClone(0, nil)
			corrupt(disk)
			cfg := p.on(t, disk, boot1)
			if Inspect(cfg).Salvageable {
				t.Fatalf("%s %d: salvageable without proof that the replica is alone", what, lost)
			}
			cfg.Alone = true
			must(t, discardAsPlanned(cfg))

			l, _, err := raftlog.OpenGroup(p.on(t, disk.CrashClone(0, nil), boot2))
			must(t, err)
			hard, _, _ := l.InitialState()
			if members := replayUpTo(t, l, raftid.Index(hard.GetCommit())).Members; !members.IsOnly(self) {
				t.Errorf("%s %d: committed membership = %+v, want only this replica", what, lost, members)
			}
			must(t, l.Close())
		}
	}
}

// The first batch is lost, so a new first snapshot is derived and the later ones are replaced.
func TestDiscardCorruptKeepsSections(t *testing.T) {
	disk := vfstest.NewDisk(t, stateDir)
	c := newGroupScript(t, 1, disk, 1<<20)
	sections := snapshot.Sections{testTag: []byte("opaque")}
	for range 3 {
		snap := c.snap(c.last())
		snap.Sections = sections
		must(t, errors.Join(c.log.Segments().Roll(), c.log.AddSnapshot(snap)))
		for range 3 {
			c.putRecord("v")
		}
	}
	must(t, c.log.Close())
	vfstest.Overwrite(t, disk, c.path(2, ".log"), seglog.HeaderBytes+batch.HeaderSize, []byte{0xee})

	l := discardAndOpen(t, c.cfg, "sections")
	if got := l.LoadedSnapshot().Sections; !reflect.DeepEqual(got, sections) {
		t.Errorf("loaded sections = %v, want %v", got, sections)
	}
	indexes, err := snapshot.List(disk, c.cfg.Dir)
	if want := []raftid.Index{2, 4, 7}; err != nil || !slices.Equal(indexes, want) {
		t.Fatalf("snapshots = %v, %v, want %v", indexes, err, want)
	}
	for _, index := range indexes {
		if snap, err := raftlog.Closed(c.cfg).Snapshot(index); err != nil || !reflect.DeepEqual(snap.Sections, sections) {
			t.Errorf("sections at index %d = %v, %v, want %v", index, snap.Sections, err, sections)
		}
	}
}
