package raftlog

import (
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// cleanGroup returns a group of n segments with snapshots, whose recovery point and log start
// offset are at its end.
func cleanGroup(t *testing.T, n int) (*groupScript, *memfs.FS) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, n)
	c.put(t, logStartAt(batch.Offset(c.states[len(c.states)-1].nextOffset)))
	must(t, c.flush.recorder.write())
	return c, mem
}

// killBefore calls run and returns the disk as a process crash leaves it just before the nth
// operation of a kind on the group's directory.
func killBefore(mem *memfs.FS, kind errfs.Kind, n int, run func(i errfs.Injector, arm func())) *memfs.FS {
	var left *memfs.FS
	armed := false
	run(hook(func(op errfs.Op) {
		if armed && op.Kind == kind && op.Path == "groups/b" {
			if n--; n == 0 {
				left = mem.KillClone()
			}
		}
	}), func() { armed = true })
	return left
}

// crashEach calls DropBefore and checks a machine crash before each operation.
func crashEach(t *testing.T, c groupScript, disk *memfs.FS, first raftid.Index) {
	t.Helper()
	rng := rand.New(rand.NewPCG(1, 1))
	failed := 0
	armed := false
	c.fs = errfs.Wrap(disk, hook(func(op errfs.Op) {
		if !armed || op.Kind == errfs.OpRead || op.Kind == errfs.OpList {
			return
		}
		for range 20 {
			clone := disk.CrashClone(50, rng)
			state, report := openState(t, clone, boot2)
			cfg := c.cfg
			cfg.FS, cfg.State, cfg.SameBoot = clone, state, report.SameBoot
			l, _, err := OpenGroup(cfg)
			if err != nil {
				if failed++; failed == 1 {
					t.Errorf("crash before %v: %v", op, err)
				}
				continue
			}
			must(t, l.Close())
		}
	}))
	must(t, c.open(boot1))
	armed = true
	must(t, c.log.DropBefore(first))
	armed = false
}

// The process crashes in DropBefore between removing a segment and syncing the directory. The
// recovery point is at the end of the log, so startup has no data to sync. The machine then crashes
// in the next DropBefore, which must not leave the second removal without the first.
func TestDropAfterKilledDropSurvivesCrash(t *testing.T) {
	c, mem := cleanGroup(t, 4)
	firsts := c.firsts()
	disk := killBefore(mem, errfs.OpSyncDir, 1, func(i errfs.Injector, arm func()) {
		c.fs = errfs.Wrap(mem, i)
		must(t, c.close())
		must(t, c.open(boot1))
		arm()
		must(t, c.log.DropBefore(firsts[1]))
	})
	crashEach(t, *c, disk, firsts[2])
}

// The process crashes in AddSnapshot between the rename and the directory sync, and startup trusts
// the snapshot's name. The machine then crashes while DropBefore removes what the snapshot
// replaces.
func TestDropAfterKilledAddSnapshotSurvivesCrash(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 1)
	must(t, c.w.flushNow([]*pb.Message{nil}))
	c.put(t, logStartAt(c.states[len(c.states)-1].nextOffset))
	must(t, c.flush.recorder.write())
	second := c.firsts()[1]
	disk := killBefore(mem, errfs.OpSyncDir, 1, func(i errfs.Injector, arm func()) {
		c.fs = errfs.Wrap(mem, i)
		must(t, c.close())
		must(t, c.open(boot1))
		arm()
		must(t, c.log.AddSnapshot(c.snap(second-1)))
	})
	if disk == nil {
		t.Fatal("no crash was simulated")
	}
	crashEach(t, *c, disk, second)
}

// The directory sync of AddSnapshot fails. That may lose any change in the directory, and the next
// sync, for a new segment, would succeed without it, so the log must fail permanently.
func TestFailedDirectorySyncIsPermanent(t *testing.T) {
	mem := newStateFS(t)
	c := builtGroup(t, mem, mem, 1)
	must(t, c.w.flushNow([]*pb.Message{nil}))
	armed := false
	c.fs = errfs.Wrap(mem, vfstest.Injector(func(op errfs.Op) error {
		if armed && op.Kind == errfs.OpSyncDir {
			return syscall.EIO
		}
		return nil
	}))
	must(t, c.close())
	must(t, c.open(boot1))
	armed = true
	if err := c.log.AddSnapshot(c.snap(c.firsts()[1] - 1)); !errors.Is(err, vfs.ErrSync) || !errors.Is(err, syscall.EIO) {
		t.Errorf("AddSnapshot = %v, want ErrSync and EIO", err)
	}
	armed = false
	if err := c.w.flushNow([]*pb.Message{nil}); !errors.Is(err, vfs.ErrSync) {
		t.Errorf("roll = %v, want ErrSync", err)
	}
	if err := c.log.segments.Append(nil); !errors.Is(err, vfs.ErrSync) {
		t.Errorf("Append = %v, want ErrSync", err)
	}
	if err := c.log.DropBefore(c.firsts()[0]); !errors.Is(err, vfs.ErrSync) {
		t.Errorf("DropBefore = %v, want ErrSync", err)
	}
}
