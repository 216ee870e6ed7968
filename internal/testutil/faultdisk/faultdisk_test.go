//go:build integration

package faultdisk_test

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

const page = 4 << 10

// fixture is a Remote whose "process" is this one.
type fixture struct {
	*faultdisk.Remote
	t    *testing.T
	dir  string
	fs   vfs.FS
	exit func()
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, dir: filepath.Join(t.TempDir(), "data")}
	f.must(os.Mkdir(f.dir, 0o700))
	control, err := brokerproc.FreeAddr()
	f.must(err)
	f.Remote = faultdisk.NewRemote(f.dir, control)
	return f
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) start() {
	f.t.Helper()
	f.must(f.Setup(func(value string) (<-chan struct{}, error) {
		fs, server, err := faultdisk.Serve(value)
		if err != nil {
			return nil, err
		}
		exited := make(chan struct{})
		f.fs, f.exit = fs, sync.OnceFunc(func() {
			_ = server.Close()
			close(exited)
		})
		f.t.Cleanup(f.exit)
		return exited, nil
	}))
}

func (f *fixture) add(rule faultdisk.Rule) faultdisk.RuleID {
	f.t.Helper()
	id, err := f.Add(rule)
	f.must(err)
	return id
}

func (f *fixture) create(name string) vfs.File {
	f.t.Helper()
	file, err := f.fs.Create(filepath.Join(f.dir, name))
	f.must(err)
	f.t.Cleanup(func() { _ = file.Close() })
	return file
}

func (f *fixture) stats() faultdisk.Stats {
	f.t.Helper()
	stats, err := f.Stats()
	f.must(err)
	return stats
}

func (f *fixture) wantFree(want int64) {
	f.t.Helper()
	if free, _, err := f.fs.Space(f.dir); free != want || err != nil {
		f.t.Fatalf("free space = %d, %v; want %d", free, err, want)
	}
}

func TestRuleFailsSelectedOperationsOfEachProcess(t *testing.T) {
	f := newFixture(t)
	id := f.add(faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Sync}, Path: "^bad", Err: syscall.EIO, Times: 1})
	for _, run := range []string{"1", "2"} {
		f.start()
		bad, good := f.create("bad"+run), f.create("not-bad"+run)
		f.must(errors.Join(bad.Truncate(1), good.SyncData()))
		if first, second := bad.SyncData(), bad.SyncData(); !errors.Is(first, syscall.EIO) || second != nil {
			t.Errorf("run %s: syncs = %v, %v; want EIO, nil", run, first, second)
		}
		if hits := f.stats().Hits[id]; hits != 1 {
			t.Errorf("run %s: hits = %d, want 1", run, hits)
		}
		f.exit()
	}
	if _, err := f.Stats(); !errors.Is(err, faultdisk.ErrNotRunning) {
		t.Errorf("Stats without a process: %v, want ErrNotRunning", err)
	}
}

func TestHeldAddsUpTheDelays(t *testing.T) {
	f := newFixture(t)
	f.start()
	id := f.add(faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.SyncDir}, Delay: time.Millisecond})
	f.must(errors.Join(f.fs.SyncDir(f.dir), f.fs.SyncDir(f.dir)))
	if held := f.stats().Held[id]; held < 2*time.Millisecond { // a timer never fires early
		t.Errorf("held = %v, want at least 2ms", held)
	}
}

func TestHungOperationRunsWhenItsRuleIsRemoved(t *testing.T) {
	f := newFixture(t)
	f.start()
	id := f.add(faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.SyncDir}, Hang: true})
	done := make(chan error, 1)
	go func() { done <- f.fs.SyncDir(f.dir) }()
	for f.stats().Hits[id] == 0 {
		runtime.Gosched()
	}
	f.must(f.Remove(f.add(faultdisk.Rule{Err: syscall.EIO})))
	if len(done) > 0 {
		t.Fatal("the operation returned when another rule was removed")
	}
	f.must(f.Remove(id))
	f.must(<-done)
}

func TestCapacityLimitsWritesUntilSpaceIsFreed(t *testing.T) {
	f := newFixture(t)
	f.must(os.WriteFile(filepath.Join(f.dir, "old"), []byte("x"), 0o600))
	f.must(f.SetCapacity(10 * page))
	f.start()
	f.wantFree(9 * page)
	f.must(f.Fill(2 * page))
	file := f.create("new")
	if n, err := file.WriteAt(make([]byte, 3*page), 0); n != 2*page || !vfs.IsDiskFull(err) {
		t.Fatalf("write of 3 pages = %d, %v; want 2 pages and ENOSPC", n, err)
	}
	if err := file.Allocate(3 * page); !vfs.IsDiskFull(err) {
		t.Fatalf("allocate on a full disk: %v, want ENOSPC", err)
	}
	f.must(file.WriteVAt([][]byte{[]byte("overwritten")}, 0))
	f.must(file.Truncate(page))
	f.wantFree(page)
	f.must(f.fs.Rename(filepath.Join(f.dir, "old"), filepath.Join(f.dir, "new")))
	f.wantFree(page) // the replaced file is still open
	f.must(file.Close())
	f.wantFree(2 * page)
	f.must(errors.Join(f.fs.Remove(filepath.Join(f.dir, "new")), f.Free()))
	f.wantFree(10 * page)
	if rejected := f.stats().Rejected; rejected != 2 {
		t.Errorf("rejected operations = %d, want 2", rejected)
	}
}

func TestFailedSyncLosesUnsyncedBytesAtRestart(t *testing.T) {
	f := newFixture(t)
	f.start()
	file := f.create("log")
	f.must(errors.Join(file.WriteVAt([][]byte{[]byte("safe")}, 0), file.SyncData(), file.WriteVAt([][]byte{[]byte("lostkept")}, 4)))
	f.add(faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Sync}, Err: syscall.EIO, LoseWrites: true})
	if err := file.SyncData(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("sync: %v, want EIO", err)
	}
	for _, want := range []string{"safelostkept", "safe" + strings.Repeat("\x00", 4) + "kept"} {
		if got, err := os.ReadFile(filepath.Join(f.dir, "log")); string(got) != want {
			t.Fatalf("content = %q, %v; want %q", got, err, want)
		}
		f.exit()
		f.start()
	}
}

func TestPowerCutUndoesWritesThatWereNotSynced(t *testing.T) {
	f := newFixture(t)
	f.must(f.AllowPowerCuts())
	f.start()
	write := func(file vfs.File, text string, offset int64) {
		_, err := file.WriteAt([]byte(text), offset)
		f.must(err)
	}

	reused := f.create("reused")
	write(reused, "durable", 0)
	f.must(reused.SyncData())
	write(reused, "first", 2)
	f.must(reused.WriteVAt([][]byte{[]byte("sec"), []byte("ond")}, 4))

	write(f.create("temporary"), "lost", 0)
	f.must(f.fs.Rename(filepath.Join(f.dir, "temporary"), filepath.Join(f.dir, "renamed")))

	write(f.create("replaced"), "removed", 0)
	f.must(f.fs.Remove(filepath.Join(f.dir, "replaced")))
	replaced := f.create("replaced")
	write(replaced, "kept", 0)
	f.must(replaced.SyncData())

	f.must(f.CutPower())
	f.exit()
	f.start()
	for name, want := range map[string]string{"reused": "durable\x00\x00\x00", "renamed": "\x00\x00\x00\x00", "replaced": "kept"} {
		if got, err := os.ReadFile(filepath.Join(f.dir, name)); string(got) != want || err != nil {
			t.Errorf("file %s = %q, %v; want %q", name, got, err, want)
		}
	}
}
