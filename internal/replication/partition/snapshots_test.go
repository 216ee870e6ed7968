package partition

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// faultInjector fails the operations on matching files while it is on.
type faultInjector struct {
	part string // substring of the file name
	err  atomic.Pointer[error]
}

func (f *faultInjector) Inject(op errfs.Op) error {
	if err := f.err.Load(); err != nil && strings.Contains(op.Path, f.part) {
		return *err
	}
	return nil
}

func (f *faultInjector) String() string { return "failing " + f.part }

func (f *faultInjector) on(err error) { f.err.Store(&err) }
func (f *faultInjector) off()         { f.err.Store(nil) }

// Each segment gets a snapshot of the state at its start, whatever the log holds.
func TestEverySegmentGetsASnapshot(t *testing.T) {
	setSegmentBytes(t, 3000)
	fs := memfs.New()
	s := openStack(t, fs, 1)
	for k := range batch.Sequence(30) {
		s.fill(batch.ProducerID(k%4), k/4, 1)
		if k%9 == 8 {
			s.roll()
		}
	}
	s.settle()
	s.checkFiles(len(s.files(".log")))
	if n := len(s.files(".base")); n < 12 {
		t.Fatalf("%d snapshots, want at least 12", n)
	}
	s.close()
	checkRebuilt(t, s)

	// A restart loads the newest snapshot and rewrites none.
	before := read(t, fs, s.files(".base"))
	s = openStack(t, fs, 1)
	if n := len(s.log.MissingSnapshots()); s.log.LoadedSnapshot().Index+1 != newest(s).First || n != 0 {
		t.Fatalf("after restart: loaded snapshot %d, newest segment %d, %d missing; want the newest and none missing",
			s.log.LoadedSnapshot().Index, newest(s).First, n)
	}
	s.settle()
	s.close()
	if after := read(t, fs, s.files(".base")); !slices.Equal(after, before) {
		t.Fatal("snapshots changed by a restart")
	}

	// The replay rebuilds corrupt or missing snapshots with identical content.
	names := s.files(".base")
	for i, name := range names[len(names)-5:] {
		path := filepath.Join("data/groups/7", name)
		if i%2 == 0 {
			must(t, fs.Remove(path))
			continue
		}
		file, err := fs.Open(path)
		must(t, err)
		_, err = file.WriteAt([]byte{0xff}, 70)
		must(t, err)
		must(t, file.Close())
	}
	s = openStack(t, fs, 1)
	s.settle()
	s.close()
	if after := read(t, fs, s.files(".base")); !slices.Equal(after, before) {
		t.Fatal("rebuilt snapshots differ from the originals")
	}
	checkRebuilt(t, s)
}

func newest(s *stack) seglog.SegmentInfo {
	segments := s.log.Segments().Segments()
	return segments[len(segments)-1]
}

// read returns the names and contents of files in the partition's directory.
func read(t *testing.T, fs vfs.FS, names []string) []string {
	t.Helper()
	var all []string
	for _, name := range names {
		content := readFile(fs, filepath.Join("data/groups/7", name))
		if content == nil {
			t.Fatalf("cannot read %s", name)
		}
		all = append(all, fmt.Sprintf("%s %x", name, content))
	}
	return all
}

// A failed snapshot write is retried on request or when the next snapshot is due. The partition
// keeps working.
func TestFailedSnapshotWriteIsRetried(t *testing.T) {
	inject := &faultInjector{part: ".base"}
	fs := errfs.Wrap(memfs.New(), inject)
	s := openStack(t, fs, 1)
	s.fill(7, 0, 2)
	for _, err := range []error{syscall.ENOSPC, syscall.EIO} {
		have := len(s.files(".base"))
		inject.on(err)
		s.roll()
		s.fill(7, batch.Sequence(s.partition.Status().NextOffset), 2)
		s.roll()
		s.fill(7, batch.Sequence(s.partition.Status().NextOffset), 2)
		if n := len(s.files(".base")); n != have {
			t.Fatalf("snapshots = %v, want no new one while writes fail", s.files(".base"))
		}
		s.maintain(raftgroup.TaskRetrySnapshots)
		inject.off()
		s.maintain(raftgroup.TaskRetention) // does not retry snapshots
		if n := len(s.files(".base")); n != have {
			t.Fatalf("snapshots = %v, want no new one before a retry", s.files(".base"))
		}
		if err == syscall.ENOSPC {
			s.maintain(raftgroup.TaskRetrySnapshots)
		} else {
			s.roll()
		}
		s.checkFiles(len(s.files(".log")))
	}
	s.close()
	checkRebuilt(t, s)
}

// The partition keeps serving during a snapshot write, and Close waits for the write.
func TestSnapshotWriteBlocksOnlyClose(t *testing.T) {
	gate := replicatest.NewGateFS()
	gate.Match = ".base"
	s := openStack(t, gate, 1)
	s.fill(7, 0, 3)
	open := gate.Block()
	s.do(func(time.Time) { s.partition.sm.raft.RequestRoll() })
	<-gate.Blocked
	s.fill(7, 3, 3)
	ended := background(func() { must(t, s.partition.Close()) })
	<-s.partition.loop.Done()
	select {
	case <-ended:
		t.Fatal("Close returned during a snapshot write")
	default:
	}
	open()
	wait(t, "Close to return", ended)
	s.flushers.Close()
	must(t, s.state.Close())
	s.checkFiles(2)
	checkRebuilt(t, s)
}

// dirSyncFailure, once armed, fails the directory fsync that follows the rename of a snapshot.
type dirSyncFailure struct{ armed, renamed atomic.Bool }

func (u *dirSyncFailure) Inject(op errfs.Op) error {
	switch {
	case op.Kind == errfs.OpRename && strings.Contains(op.Path, ".base"):
		u.renamed.Store(u.armed.Load())
	case op.Kind == errfs.OpSyncDir && u.renamed.Swap(false):
		return syscall.EIO
	}
	return nil
}

func (u *dirSyncFailure) String() string { return "unsynced" }

// A failed directory fsync after a snapshot ends the process without waiting for a produce request.
// The next fsync, for a new segment, would succeed without the lost changes.
func TestFailedDirectoryFsyncIsFatal(t *testing.T) {
	inject := &dirSyncFailure{}
	s := openFiles(t, errfs.Wrap(memfs.New(), inject), 1)
	fatal := make(chan error, 1)
	s.start(func(err error) {
		select {
		case fatal <- err:
		default: // already reported
		}
	})
	must(t, s.partition.WaitOpen(t.Context()))
	s.fill(7, 0, 2)
	s.settle()
	inject.armed.Store(true)
	s.do(func(time.Time) { s.partition.sm.raft.RequestRoll() })
	select {
	case err := <-fatal:
		if !errors.Is(err, vfs.ErrSync) || !errors.Is(err, syscall.EIO) {
			t.Errorf("fatal: %v", err)
		}
	case <-time.After(30 * time.Second):
		t.Error("no fatal error was reported")
	}
	_ = s.partition.Close() // the process would exit instead
	s.flushers.Close()
	must(t, s.state.Close())
}
