package seglog

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// Each disk operation of a script fails in turn with EIO, ENOSPC or a short write. The error names
// the location and the cause. The call is retried, after reopening the log where the contract
// requires it. The final state is as if nothing had failed, and a crash right after the failure
// recovers correctly.
func TestRecoversFromErrorAtEveryOperation(t *testing.T) {
	for seed := range uint64(*seedFactor) {
		for name, kind := range map[string]func(n int) errfs.Injector{
			"EIO":    func(int) errfs.Injector { return errfs.EIO },
			"ENOSPC": func(int) errfs.Injector { return errfs.ENOSPC },
			"short":  func(n int) errfs.Injector { return errfs.ShortWrite(1+n*37%200, syscall.ENOSPC) },
		} {
			n := 0
			for failEach(t, seed, n, kind(n)) {
				n++
			}
			t.Logf("seed %d: %d operations failed with %s", seed, n, name)
		}
	}
}

// failEach fails operation n of the seed's script. It returns false if the script has no such
// operation.
func failEach(t *testing.T, seed uint64, n int, kind errfs.Injector) bool {
	t.Helper()
	disk := vfstest.NewDisk(t, testDir)
	injector := errfs.OnIndex(n, kind)
	f := &failingDriver{disk: disk, where: fmt.Sprintf("seed %d, %s", seed, injector)}
	f.modelDriver = newModelDriver(t, seed, smallConfig(disk, seed))
	must(t, f.close())
	f.cfg.FS = errfs.Wrap(disk, injector)
	f.try(operation{"open", func() error { return f.modelDriver.open(OpenOptions{RecoveryPoint: f.point, SameBoot: true}) }})
	for range 16 {
		f.try(f.next())
		f.finish()
	}
	f.try(operation{"check", f.modelDriver.check})
	f.try(operation{"sync", func() error { return f.log.Sync() }})
	f.try(operation{"close", f.close})
	if f.firstAtSyncFailure > 0 {
		f.first = min(f.first, f.firstAtSyncFailure)
	}
	l, err := f.recover(testConfig(disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: f.point})
	if err != nil {
		t.Fatalf("%s, final recovery: %v", f.where, err)
	}
	checkFrom(t, l, l.FirstIndex(), f.entries, f.m.rng)
	must(t, l.Close())
	return injector.Reached()
}

// failingDriver is a modelDriver whose disk fails one operation.
type failingDriver struct {
	*modelDriver
	disk   *memfs.FS
	where  string
	failed bool
	// firstAtSyncFailure is the log's first index when a sync failed, or 0. A segment whose removal
	// that sync covered may reappear after a machine crash, until it is dropped again.
	firstAtSyncFailure raftid.Index
}

// try runs an operation and retries it once if it fails.
func (f *failingDriver) try(op operation) {
	f.t.Helper()
	err := op.do()
	if err == nil {
		return
	}
	where := fmt.Sprintf("%s, %s", f.where, op.name)
	if f.failed || !errors.Is(err, syscall.EIO) && !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), testDir) {
		f.t.Fatalf("%s: %v", where, err)
	}
	if f.failed = true; errors.Is(err, vfs.ErrSync) {
		f.firstAtSyncFailure = f.first
	}
	f.crash(f.disk.KillClone(), true, where)
	for _, percent := range []int{0, 50, 100} {
		f.crash(f.disk.CrashClone(percent, f.m.rng), false, where)
	}
	if f.log != nil && errors.Is(err, vfs.ErrSync) {
		for _, use := range []error{f.log.Append(nil), f.log.Sync(), f.log.Roll(), f.log.DropBefore(f.log.FirstIndex()), f.log.TruncateSuffix(f.last())} {
			if !errors.Is(use, vfs.ErrSync) {
				f.t.Fatalf("%s: after %v: err = %v, want vfs.ErrSync", where, err, use)
			}
		}
		must(f.t, f.close())
		f.reopenAfterErrSync(where)
	}
	if op.name == "close" && f.log == nil {
		return
	}
	if err := op.do(); err != nil {
		f.t.Fatalf("%s, retry: %v", where, err)
	}
}

// reopenAfterErrSync reopens the log after an error that requires it.
func (f *failingDriver) reopenAfterErrSync(where string) {
	l, err := f.recover(f.cfg, OpenOptions{RecoveryPoint: f.point, SameBoot: true})
	if err != nil {
		f.t.Fatalf("%s, reopen: %v", where, err)
	}
	f.log = l
}

// crash recovers the log on a crashed disk.
func (f *failingDriver) crash(disk *memfs.FS, sameBoot bool, where string) {
	f.t.Helper()
	l, err := f.recover(testConfig(disk), OpenOptions{RecoveryPoint: f.point, SameBoot: sameBoot})
	if err != nil {
		f.t.Fatalf("%s, crash: %v", where, err)
	}
	must(f.t, l.Close())
}
