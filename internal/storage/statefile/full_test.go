package statefile

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// Each write of a script hits a full disk, after various numbers of bytes. The call reports it and
// can be retried, a crash at that moment keeps everything synced, and in the end nothing is missing
// or duplicated.
func TestStateResumesAfterFullDiskAtEveryWrite(t *testing.T) {
	for _, fits := range []int{0, 1, 31, 60, 500} {
		for n := 1; ; n++ { // write 0 creates the file
			injector := errfs.OnIndex(n, errfs.ShortWrite(fits, syscall.ENOSPC))
			stateOnFullDisk(t, errfs.On(errfs.OpWrite, exceptSyncMark{injector}), n == 7)
			if !injector.Reached() {
				if n < 25 {
					t.Fatalf("only %d writes", n)
				}
				break
			}
		}
	}
}

func stateOnFullDisk(t *testing.T, injector errfs.Injector, rewrites bool) {
	t.Helper()
	mem := vfstest.NewDisk(t, stateDir)
	c := newStateScript(9)
	c.full = func(err error) {
		if !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), stateDir) {
			t.Fatalf("%s: err = %v, want ENOSPC with the path", injector, err)
		}
		if c.synced > 0 {
			c.checkCrash(t, mem.KillClone(), boot1, len(c.history)-2)
			c.checkCrash(t, mem.CrashClone(100, nil), boot2, c.synced)
			c.checkCrash(t, mem.CrashClone(50, c.crashRNG), boot2, c.synced)
		}
	}
	c.state = createState(t, errfs.Wrap(mem, injector))
	for err := c.state.CreateReplica(0, 70, 1); err != nil; err = c.state.appendAndSync() {
		c.full(err)
	}
	c.history = append(c.history, c.groups())
	c.synced = 1
	for i := range 30 {
		must(t, c.step())
		if i == 15 && rewrites {
			c.state.mu.Lock()
			c.state.rewrite()
			c.state.mu.Unlock()
		}
	}
	must(t, c.state.Close())
	s, report := openState(t, mem, boot1)
	if report.TruncatedBytes != 0 || !maps.Equal(stateGroups(s), c.history[len(c.history)-1]) {
		t.Fatalf("%s: %+v, %v", injector, report, stateGroups(s))
	}
}

// Without space for a second file, the old one stays in use, the attempt leaves nothing, and the
// next one waits until the file has grown. With space the rewrite succeeds.
func TestRewriteIsPostponedOnFullDisk(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(1, 70, 1))
	attempts := 0
	s.fs = errfs.Wrap(mem, vfstest.Hook(func(op errfs.Op) {
		if op.Kind == errfs.OpCreate {
			attempts++
		}
	}))
	next := raftid.Index(2)
	grow := func(until func() bool) {
		for ; !until(); next++ {
			// enough for this record and the sync mark
			mem.SetCapacity((s.end+recordSize(recordRecoveryPoint)+4095)/4096*4096 + 4096)
			_, err := s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: next, Segment: 2})
			must(t, err)
		}
	}
	grow(func() bool { return attempts == 1 })
	size := s.end
	if size < minStateRewriteBytes || s.generation != 1 {
		t.Fatalf("generation %d with %d bytes, want the first at its rewrite size", s.generation, size)
	}
	names, err := mem.List(stateDir)
	must(t, err)
	if !slices.Equal(names, []string{stateName(1), syncMarkName}) {
		t.Fatalf("files = %v, want only the first generation", names)
	}
	grow(func() bool { return attempts == 2 })
	if grown := s.end - size; grown < minStateRewriteBytes || s.generation != 1 {
		t.Fatalf("second attempt after %d bytes, generation %d; want minStateRewriteBytes and 1", grown, s.generation)
	}
	must(t, s.Sync(Position(s.written)))
	mem.SetCapacity(0)
	for s.generation == 1 {
		_, err := s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: next, Segment: 2})
		must(t, err)
		next++
	}
	if attempts != 3 || s.nextRewriteSize != 0 {
		t.Fatalf("attempts = %d, nextRewriteSize = %d, want 3 and 0", attempts, s.nextRewriteSize)
	}
	must(t, s.Close())
	s, _ = openState(t, mem, boot1)
	wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 1, RecoveryPoint: seglog.RecoveryPoint{Index: next - 1, Segment: 2}})
}

// A record that hit a full disk is completed first by the next write, for any group.
func TestBufferedRecordIsWrittenBeforeNext(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	failing := true
	full := vfstest.Injector(func(op errfs.Op) error {
		if failing && op.Kind == errfs.OpWrite && op.Off > 0 {
			return syscall.EDQUOT
		}
		return nil
	})
	s := createState(t, errfs.Wrap(mem, full))
	if err := s.CreateReplica(1, 70, 1); !errors.Is(err, vfs.ErrDiskFull) {
		t.Fatalf("CreateReplica on a full disk = %v, want vfs.ErrDiskFull", err)
	}
	if _, err := s.SetVote(1, 2, 70); !errors.Is(err, vfs.ErrDiskFull) {
		t.Fatalf("SetVote on a full disk = %v, want vfs.ErrDiskFull", err)
	}
	wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 1}) // the vote was rejected
	failing = false
	must(t, s.CreateReplica(2, 71, 1))
	crashed, _ := openState(t, mem.CrashClone(0, nil), boot2)
	wantGroup(t, crashed, 1, GroupState{Replica: 70, Live: true, Term: 1})
	wantGroup(t, crashed, 2, GroupState{Replica: 71, Live: true, Term: 1})
}

// A rewrite includes the records that hit a full disk, and they are not written twice.
func TestRewriteIncludesBufferedRecords(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	failing := false
	s := createState(t, errfs.Wrap(mem, vfstest.Injector(func(op errfs.Op) error {
		if failing && op.Kind == errfs.OpWrite && op.Off > 0 {
			return syscall.ENOSPC
		}
		return nil
	})))
	must(t, s.CreateReplica(1, 70, 1))
	failing = true
	if _, err := s.SetVote(1, 2, 70); !errors.Is(err, vfs.ErrDiskFull) {
		t.Fatalf("SetVote on a full disk = %v, want vfs.ErrDiskFull", err)
	}
	s.rewrite() // there is space for a new file
	must(t, s.err)
	failing = false
	must(t, s.CreateReplica(2, 71, 1))
	must(t, s.Close())
	s, report := openState(t, mem, boot1)
	if report.TruncatedBytes > 0 {
		t.Fatalf("report = %+v, want no truncation", report)
	}
	wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 2, Vote: 70})
	wantGroup(t, s, 2, GroupState{Replica: 71, Live: true, Term: 1})
}

// Close does not wait for space, and unacknowledged records are lost.
func TestCloseOnFullDiskDropsBufferedRecords(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(1, 70, 1))
	var err error
	s.file, err = errfs.Wrap(mem, errfs.On(errfs.OpWrite, errfs.ShortWrite(20, syscall.ENOSPC))).Open(s.name)
	must(t, err)
	if _, err := s.SetVote(1, 2, 70); !errors.Is(err, vfs.ErrDiskFull) {
		t.Fatalf("unexpected SetVote result: %v", err)
	}
	must(t, s.Close())
	s, report := openState(t, mem, boot1)
	if report.TruncatedBytes == 0 {
		t.Fatal("partial record was not reported as truncated")
	}
	wantGroup(t, s, 1, GroupState{Replica: 70, Live: true, Term: 1})
}

// Read sees what Open would, but leaves the torn tail, older generations and temporary
// files in place.
func TestReadStateChangesNothing(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	must(t, s.CreateReplica(1, 70, 1))
	s.rewrite()
	must(t, s.appendAndSync(stateRecord{recordType: recordIntent, group: 1, intent: IntentDelete}))
	end := s.end
	_, err := s.SetVote(1, 2, 70)
	must(t, err)
	must(t, s.Close())
	f, err := mem.Open(s.name)
	must(t, err)
	must(t, f.Truncate(end+40))
	writeSyncMark(mem, stateDir, s.written-1)
	must(t, f.Close())
	for _, name := range []string{stateName(1), stateName(3) + vfs.TemporarySuffix} {
		f, err := mem.Create(stateDir + "/" + name)
		must(t, err)
		must(t, f.Close())
	}
	before := fmt.Sprint(vfstest.ReadDir(t, mem, stateDir))
	r, report, err := Read(errfs.Wrap(mem, vfstest.ReadOnly(t)), stateDir, boot1)
	must(t, err)
	if !report.SameBoot || report.TruncatedBytes == 0 || r.Node() != testNode || !slices.Equal(r.deleting(), []raftid.Group{1}) {
		t.Fatalf("report %+v, node %+v, deleting %v", report, r.Node(), r.deleting())
	}
	wantGroup(t, r, 1, GroupState{Replica: 70, Live: true, Term: 1})
	if _, err := r.SetVote(1, 2, 70); !errors.Is(err, errStateReadOnly) {
		t.Fatalf("unexpected SetVote result: %v", err)
	}
	must(t, r.Close())
	if after := fmt.Sprint(vfstest.ReadDir(t, mem, stateDir)); after != before {
		t.Fatal("Read changed files")
	}
	if _, _, err := Read(mem, "/nowhere", boot1); !errors.Is(err, ErrNotExist) {
		t.Fatalf("missing directory: err = %v, want ErrNotExist", err)
	}
}
