package raftlog

import (
	"errors"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// startedWALNode returns a node with stepped flushers whose WAL has files and no frame.
func startedWALNode(t *testing.T, groups int, bytes int64) *walNode {
	t.Helper()
	n := newWALNode(t, groups)
	must(t, n.start(0, WALConfig{Bytes: bytes, LargeFlushBytes: 2000}))
	n.addToAll(10)
	if stats := n.flushers.WALStats(); stats.Bytes == 0 {
		t.Fatalf("after the first flushes: %+v, want files", stats)
	}
	return n
}

// addToAll flushes one batch in each group.
func (n *walNode) addToAll(size int) {
	for _, g := range n.groups {
		g.add(size)
	}
	n.settle()
}

// on returns an injector for the operations of a kind whose path contains a text.
func on(kind errfs.Kind, path string, inject func() error) func(errfs.Op) error {
	return func(op errfs.Op) error {
		if op.Kind == kind && strings.Contains(op.Path, path) {
			return inject()
		}
		return nil
	}
}

func healthy(errfs.Op) error { return nil }

func flipByte(t *testing.T, disk *memfs.FS, name string, at int64) {
	t.Helper()
	f, err := disk.Open(name)
	must(t, err)
	b := make([]byte, 1)
	_, err = f.ReadAt(b, at)
	must(t, err)
	b[0] ^= 1
	_, err = f.WriteAt(b, at)
	must(t, errors.Join(err, f.SyncData(), f.Close()))
}

func TestOneSyncCoversManyGroups(t *testing.T) {
	n := startedWALNode(t, 20, 1<<20)
	syncs := 0
	n.inject = on(errfs.OpSyncData, "", func() error {
		syncs++
		for _, g := range n.groups {
			if g.acked() {
				t.Errorf("group %d has its response before the sync", g.id)
			}
		}
		return nil
	})
	n.addToAll(100)
	if stats := n.flushers.WALStats(); syncs != 1 || stats.Records != 20 {
		t.Fatalf("%d syncs, %+v; want one sync for 20 records", syncs, stats)
	}
	n.checkCrashes()
}

// A message without entries and a large flush need no frame, but must not overtake one.
func TestLaterFlushWaitsForFrame(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	g := n.groups[0]
	for _, sizes := range [][]int{nil, {3000}} {
		g.add(100)
		n.flushers.Step()
		n.inject = on(errfs.OpSyncData, walDir, func() error {
			g.add(sizes...)
			if n.flushers.Step() || len(g.versions) != 3 {
				t.Errorf("a flush of %v has run during the frame before it", sizes)
			}
			return nil
		})
		if n.settle(); !g.acked() {
			t.Fatalf("%d messages have no response", len(g.versions)-1)
		}
	}
	if frames := n.flushers.WALStats().Frames; frames != 2 {
		t.Fatalf("%d frames, want 2", frames)
	}
}

// Replay would write the overwritten entries over the new ones, which only the segment has.
func TestTruncationVoidsWALRecords(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	g := n.groups[0]
	for range 5 {
		n.addToAll(100)
	}
	n.inject = func(errfs.Op) error { n.checkCrashes(); return nil }
	g.submit(5, 3000)
	n.settle()
	g.submit(3, 3000)
	n.settle()
	n.checkCrashes()
	if stats := n.flushers.WALStats(); !g.acked() || stats.Records != 5 || stats.Voids != 1 {
		t.Fatalf("acknowledged: %t, %+v; want 5 records and one void record", g.acked(), stats)
	}
}

// A new Writer does not know the records of the one before it.
func TestClosedWriterVoidsWALRecords(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	g := n.groups[0]
	for range 5 {
		n.addToAll(100)
	}
	must(t, errors.Join(g.close(), g.open()))
	g.submit(2, 3000)
	n.settle()
	n.checkCrashes()
}

// The tombstone drops the void record, and the new replica has a segment of the same name.
func TestNewReplicaIgnoresWALRecordsOfOld(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	g := n.groups[0]
	for range 5 {
		n.addToAll(100)
	}
	must(t, g.close())
	g.changing = true
	must(t, g.open())
	n.checkCrashes()
	n.addToAll(3000)
	n.checkCrashes()
}

// Once the WAL is gone, only the recovery point tells corruption from a torn write.
func TestReplayedAndCheckpointedEntriesAreNeverTruncated(t *testing.T) {
	for _, checkpoint := range []bool{false, true} {
		n := startedWALNode(t, 1, 1<<20)
		g := n.groups[0]
		n.addToAll(100)
		if checkpoint {
			n.flushers.checkpointWAL()
			n.settle()
		}
		end, disk := g.log.Segments().End(), n.mem.CrashClone(0, nil)
		state, _ := openState(t, disk, boot2)
		report, err := ReplayWAL(state, groupDir, testSchema)
		if must(t, err); (report.Groups == 0) != checkpoint {
			t.Fatalf("checkpoint %t: replayed %+v", checkpoint, report)
		}
		disk = disk.CrashClone(0, nil)
		flipByte(t, disk, seglog.SegmentPath(groupDir(1), end.Segment), int64(end.Position)-20)
		state, _ = openState(t, disk, boot2)
		if _, _, err := OpenGroup(g.config(disk, state, false)); !IsCorruption(err) {
			t.Errorf("checkpoint %t: OpenGroup = %v, want corruption", checkpoint, err)
		}
	}
}

// A WAL above replayBufferBytes is written back in rounds, and the first extends an incomplete segment.
func TestIncompleteSegmentKeepsRecordsOfEveryRound(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	n.addToAll(100)
	n.flushers.checkpointWAL()
	n.settle()
	n.addToAll(100)
	n.addToAll(100)
	id, disk := segmentID{1, n.groups[0].log.Segments().End().Segment}, n.mem.CrashClone(0, nil)
	state, _ := openState(t, disk, boot2)
	r := newReplay(state, groupDir)
	segment, err := disk.Open(r.path(id))
	must(t, err)
	must(t, errors.Join(segment.Truncate(seglog.HeaderBytes), segment.Close()))
	contents, err := r.scan()
	must(t, err)
	must(t, contents.Visit(func(frame wal.Sequence, record *wal.Record) error {
		r.addRecord(frame, record)
		return r.restoreAndForget()
	}))
	opens := func(last segmentID) bool { return r.wouldOpen(last, testSchema) }
	must(t, errors.Join(r.keepIncomplete(opens), state.EndWAL(r.ends)))

	next := newReplay(state, groupDir)
	_, err = next.scan()
	must(t, err)
	if runs := next.runs[id]; len(runs) != 1 || int64(len(runs[0].Bytes)) != r.bytes {
		t.Errorf("the replay keeps %v, want one run with all %d bytes", runs, r.bytes)
	}
}

func TestReplayOfCorruptWALChangesNothing(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	n.addToAll(100)
	n.addToAll(100)
	disk := n.mem.CrashClone(0, nil)
	flipByte(t, disk, walDir+"/00000000", 100)
	state, _ := openState(t, disk, boot2)
	frames, segments := filesOf(t, disk, walDir), filesOf(t, disk, groupDir(1))
	_, err := ReplayWAL(state, groupDir, testSchema)
	if _, corrupt := errors.AsType[*wal.CorruptionError](err); !corrupt {
		t.Fatalf("ReplayWAL = %v, want corruption", err)
	}
	must(t, state.Close())
	if state, _ = openState(t, disk, boot2); !state.WALLayout().Valid() ||
		!maps.Equal(frames, filesOf(t, disk, walDir)) || !maps.Equal(segments, filesOf(t, disk, groupDir(1))) {
		t.Error("the failed replay has changed the disk")
	}
}

// The failed sync loses the segment's pages. Neither a checkpoint, a deletion nor a clean stop may
// void their copies.
func TestFailedCheckpointSyncKeepsWAL(t *testing.T) {
	n := startedWALNode(t, 2, 1<<20)
	n.addToAll(100)
	n.mem.FailSync(syscall.EIO)
	for range 2 {
		n.flushers.checkpointWAL()
		n.settle()
	}
	if !errors.Is(n.fatal, vfs.ErrSync) {
		t.Fatalf("fatal error = %v, want ErrSync", n.fatal)
	}
	if err := n.groups[0].close(); err != nil || n.groups[0].open() == nil {
		t.Fatalf("close = %v; want nil, and the group not to open again", err)
	}
	must(t, n.groups[1].close())
	n.flushers.Close()
	if err := n.state.Close(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Close of the state file = %v, want EIO", err)
	}
	n.checkCrashes()
	// The next process reads the lost pages from the cache, and must write them again.
	n.mem = n.mem.KillClone()
	must(t, n.start(0, WALConfig{}))
	n.checkCrashes()
}

func TestFailedFrameIsFatalAndNotAcknowledged(t *testing.T) {
	n := startedWALNode(t, 2, 1<<20)
	n.addToAll(100)
	n.mem.FailSync(syscall.EIO)
	n.addToAll(100)
	if !errors.Is(n.fatal, vfs.ErrSync) || n.groups[0].acked() || n.groups[1].acked() {
		t.Fatalf("fatal error = %v; want ErrSync and no response", n.fatal)
	}
	n.checkCrashes()
}

// A frame after one that found the disk full would prove corruption, until the start has passed both.
func TestNoFrameFollowsAbandonedFrame(t *testing.T) {
	n := startedWALNode(t, 2, 1<<20)
	n.addToAll(100)
	n.mem.FailSync(syscall.ENOSPC)
	n.addToAll(100)
	n.addToAll(100)
	if stats := n.flushers.WALStats(); n.fatal != nil || n.warnings != 1 || !n.groups[0].acked() || stats.Records != 2 {
		t.Fatalf("fatal error %v, %d warnings, %+v; want one warning and flushes without the WAL", n.fatal, n.warnings, stats)
	}
	n.checkCrashes()
	n.flushers.checkpointWAL()
	n.settle()
	n.addToAll(100)
	if stats := n.flushers.WALStats(); stats.Records != 4 {
		t.Fatalf("after a checkpoint: %+v, want 4 records", stats)
	}
	n.checkCrashes()
}

// The state file keeps a record that hit a full disk and writes it later, so the file that the
// record counts must stay.
func TestLayoutIsRepeatedAfterFullDisk(t *testing.T) {
	n := newWALNode(t, 1)
	must(t, n.start(0, WALConfig{Bytes: 1 << 20}))
	n.groups[0].add(10)
	n.flushers.Step()
	n.inject = on(errfs.OpWrite, statePrefix, func() error { return syscall.ENOSPC })
	n.settle()
	n.inject = func(errfs.Op) error { n.checkCrashes(); return nil }
	must(t, n.state.Begin(statefile.Intent{})) // without groups it only writes and syncs what is buffered
	n.flushers.checkpointWAL()
	n.settle()
	if n.addToAll(10); n.warnings != 1 || n.flushers.WALStats().Records != 1 {
		t.Fatalf("%d warnings, %+v; want one warning and one record", n.warnings, n.flushers.WALStats())
	}
}

func TestParkedAndClosedWritersDoNotBlockCheckpoint(t *testing.T) {
	n := startedWALNode(t, 3, 1<<20)
	n.addToAll(100)
	n.inject = on(errfs.OpWrite, groupDir(1), func() error { return syscall.ENOSPC })
	n.addToAll(100)
	must(t, n.groups[1].close())
	n.flushers.checkpointWAL()
	n.settle()
	if start := n.state.WALLayout().Start; n.flushers.Parked() != 1 || start != 3 {
		t.Fatalf("%d parked writers, the WAL starts at frame %d; want 1 and 3", n.flushers.Parked(), start)
	}
	n.checkCrashes()
	n.inject = healthy
	n.flushers.Retry()
	if n.settle(); !n.groups[0].acked() {
		t.Fatal("the parked writer has not resumed")
	}
	n.checkCrashes()
}

// While a checkpoint waits for one segment, the WAL fills, and the other groups sync their own.
func TestHungSegmentSyncDoesNotStopOtherGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWALNode(t, 3)
		var faults errfs.Faults
		n.inject = faults.Inject
		must(t, n.start(2, WALConfig{Bytes: 8 * wal.BlockBytes}))
		add := func(g *walGroup) {
			t.Helper()
			g.add(100)
			if synctest.Wait(); !g.acked() {
				t.Fatalf("group %d has no response", g.id)
			}
		}
		add(n.groups[0])
		add(n.groups[0])
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncData}, Path: groupDir(1), Hang: true})
		n.flushers.checkpointWAL()
		for i := range 40 {
			add(n.groups[1+i%2])
		}
		full := n.flushers.WALStats()
		if faults.Hits() != 1 || full.Bypassed < 20 || full.Checkpoints != 0 || full.Bytes != 8*wal.BlockBytes {
			t.Fatalf("%d hung syncs, %+v; want one, and a full WAL", faults.Hits(), full)
		}
		n.checkCrashes()
		faults.Set()
		synctest.Wait()
		if add(n.groups[1]); n.flushers.WALStats().Frames == full.Frames {
			t.Errorf("after the sync: %+v, want another frame", n.flushers.WALStats())
		}
		must(t, n.stop())
		n.checkNoWAL()
		n.checkCrashes()
	})
}

// lockstep passes the responses of a flusher to the goroutine that drives a group.
type lockstep chan []*pb.Message

func (l lockstep) Flushed(responses []*pb.Message, _ []raftid.Index) {
	l <- append([]*pb.Message(nil), responses...)
}

func (l lockstep) Failed(error) { close(l) }

// Groups append, truncate and reopen concurrently on a disk of random speed, during checkpoints. The
// bubble fails if a wakeup is lost.
func TestConcurrentGroupsShareWAL(t *testing.T) {
	for _, flushers := range []int{1, 4} {
		synctest.Test(t, func(t *testing.T) {
			n := newWALNode(t, 8)
			n.inject = on(errfs.OpSyncData, "", func() error {
				time.Sleep(rand.N(time.Millisecond)) // virtual time
				return nil
			})
			must(t, n.start(flushers, WALConfig{Bytes: 16 * wal.BlockBytes, LargeFlushBytes: 1000, BufferAfter: 1}))
			n.flushers.SetSteps(700, func() int64 { return 1500 })
			var groups sync.WaitGroup
			for _, g := range n.groups {
				groups.Go(func() { driveGroup(t, g, rand.New(rand.NewPCG(uint64(g.id), 1))) })
			}
			groups.Wait()
			synctest.Wait()
			n.check(n.mem.CrashClone(0, nil), boot2)
			if stats := n.flushers.WALStats(); stats.Records <= stats.Frames || stats.Overlapped == 0 && flushers > 1 || stats.Checkpoints == 0 || stats.Voids == 0 {
				t.Errorf("%+v, want shared and overlapping frames, checkpoints and void records", stats)
			}
			must(t, errors.Join(n.stop(), n.fatal))
			if _, err := n.mem.List(walDir); err == nil {
				t.Error("a clean stop has left the WAL's directory")
			}
			n.checkNoWAL()
			n.checkCrashes()
		})
	}
}

func driveGroup(t *testing.T, g *walGroup, rng *rand.Rand) {
	responses := make(lockstep, 2)
	for i := range 60 {
		if i%20 == 0 {
			if err := errors.Join(g.close(), g.open()); err != nil {
				t.Error(err)
				return
			}
			g.w.sink = responses
			g.node.flushers.checkpointWAL()
		}
		g.submit(max(len(g.newest().entries)-rng.IntN(16)/15*3, 0), rng.IntN(600))
		g.add(rng.IntN(600))
		for !g.acked() {
			next, ok := <-responses
			if !ok {
				t.Errorf("group %d has failed", g.id)
				return
			}
			g.Flushed(next, nil)
		}
	}
}

func TestGroupsCannotBeUsedBeforeReplay(t *testing.T) {
	n := startedWALNode(t, 1, 64<<10)
	disk := n.mem.KillClone()
	state, _ := openState(t, disk, boot1)
	wantPanic(t, "OpenGroup", func() { _, _, _ = OpenGroup(n.groups[0].config(disk, state, true)) })
	wantPanic(t, "EnableWAL", func() { NewFlushers(0, state, fatalIn(t)).EnableWAL(WALConfig{Bytes: 64 << 10}) })
	wantPanic(t, "an intent", func() { _ = state.Begin(statefile.Intent{Kind: statefile.IntentDelete}, 1) })
}

// checkpointWAL starts a checkpoint of all records so far. It does not block.
func (f *Flushers) checkpointWAL() {
	f.AgeWAL()
	f.AgeWAL()
}
