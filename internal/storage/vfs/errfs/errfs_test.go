package errfs_test

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// runEachOp runs each kind of operation once on f and returns the errors by kind. If Open fails, it
// opens the file through plain.
func runEachOp(f vfs.FS, plain vfs.FS) map[errfs.Kind]error {
	got := map[errfs.Kind]error{}
	_, got[errfs.OpCreate] = f.Create("new")
	got[errfs.OpRename] = f.Rename("renamed", "r")
	got[errfs.OpRemove] = f.Remove("removed")
	got[errfs.OpMkdirAll] = f.MkdirAll("dir")
	_, got[errfs.OpList] = f.List("/")
	got[errfs.OpSyncDir] = f.SyncDir("/")
	_, got[errfs.OpLock] = f.Lock("LOCK")
	_, _, got[errfs.OpSpace] = f.Space("/")
	file, err := f.Open("file")
	if got[errfs.OpOpen] = err; err != nil {
		file, _ = plain.Open("file")
	}
	_, writeErr := file.WriteAt([]byte("x"), 0)
	got[errfs.OpWrite] = errors.Join(writeErr, file.WriteVAt([][]byte{{'x'}}, 0))
	_, got[errfs.OpRead] = file.ReadAt(make([]byte, 1), 0)
	got[errfs.OpTruncate] = file.Truncate(1)
	got[errfs.OpAllocate] = file.Allocate(10)
	got[errfs.OpSyncData] = file.SyncData()
	_, got[errfs.OpSize] = file.Size()
	got[errfs.OpClose] = file.Close()
	return got
}

func disk(t *testing.T) vfs.FS {
	f := memfs.New()
	for _, name := range []string{"file", "renamed", "removed"} {
		if _, err := f.Create(name); err != nil {
			t.Fatal(err)
		}
	}
	file, _ := f.Open("file")
	_, _ = file.WriteAt([]byte("12345"), 0)
	return f
}

// Only the selected kind of operation fails, and its error includes the path.
func TestOnFailsOnlyItsKind(t *testing.T) {
	plain := disk(t)
	kinds := runEachOp(errfs.Wrap(plain, errfs.PathSuffix("no such name", errfs.EIO)), plain)
	for kind, err := range kinds {
		if err != nil {
			t.Fatalf("%s without injection = %v, want nil", kind, err)
		}
	}
	for kind := range kinds {
		plain := disk(t)
		for other, err := range runEachOp(errfs.Wrap(plain, errfs.On(kind, errfs.EIO)), plain) {
			if fails := errors.Is(err, syscall.EIO); fails != (kind == other) {
				t.Errorf("injecting into %s: %s failed = %v (%v), want only the injected kind to fail", kind, other, fails, err)
			}
			if pathErr := (*fs.PathError)(nil); err != nil && (!errors.As(err, &pathErr) || pathErr.Path == "") {
				t.Errorf("error %v does not include a path", err)
			}
		}
	}
}

func TestOnIndexFailsOnlyNthOperation(t *testing.T) {
	index := errfs.OnIndex(2, errfs.ENOSPC)
	f := errfs.Wrap(disk(t), errfs.On(errfs.OpSyncDir, index))
	for i := range 5 {
		if index.Reached() != (i > 2) {
			t.Fatalf("step %d: Reached = %v, want true only after step 2", i, index.Reached())
		}
		if _, err := f.List("/"); err != nil {
			t.Fatal(err)
		}
		if err := f.SyncDir("/"); errors.Is(err, syscall.ENOSPC) != (i == 2) {
			t.Fatalf("step %d: SyncDir = %v, want ENOSPC only in step 2", i, err)
		}
	}
}

func TestShortWriteWritesPrefixAndFails(t *testing.T) {
	for n := range 6 {
		plain := disk(t)
		file, err := errfs.Wrap(plain, errfs.On(errfs.OpWrite, errfs.ShortWrite(n, syscall.ENOSPC))).Open("file")
		if err != nil {
			t.Fatal(err)
		}
		if err := file.WriteVAt([][]byte{[]byte("a"), nil, []byte("bcd")}, 0); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("WriteVAt = %v, want ENOSPC", err)
		}
		if got, want := content(t, plain), "abcd"[:min(n, 4)]+"12345"[min(n, 4):]; got != want {
			t.Fatalf("WriteVAt limited to %d bytes: content = %q, want %q", n, got, want)
		}
		written, err := file.WriteAt([]byte("ABCD"), 0)
		if !errors.Is(err, syscall.ENOSPC) || written != min(n, 4) {
			t.Fatalf("WriteAt = %d, %v, want a short write and ENOSPC", written, err)
		}
		if got, want := content(t, plain), "ABCD"[:min(n, 4)]+"12345"[min(n, 4):]; got != want {
			t.Fatalf("WriteAt limited to %d bytes: content = %q, want %q", n, got, want)
		}
	}
}

func content(t *testing.T, f vfs.FS) string {
	file, err := f.Open("file")
	if err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 5)
	if _, err := file.ReadAt(b, 0); err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestInjectorStrings(t *testing.T) {
	for want, injector := range map[string]errfs.Injector{
		`index(3, path(".log", on(write, short(100, enospc))))`: errfs.OnIndex(3, errfs.PathSuffix(".log", errfs.On(errfs.OpWrite, errfs.ShortWrite(100, syscall.ENOSPC)))),
		`on(syncdata, eio)`:      errfs.On(errfs.OpSyncData, errfs.EIO),
		`fail("file is in use")`: errfs.Fail(errors.New("file is in use")),
		`fail(13)`:               errfs.Fail(syscall.EACCES),
	} {
		if got := injector.String(); got != want {
			t.Errorf("String = %s, want %s", got, want)
		}
	}
}

func TestFileLimitFailsWithEMFILE(t *testing.T) {
	f := errfs.NewFileLimit(memfs.New(), 2)
	a, err := f.Create("a")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Create("a"); !errors.Is(err, fs.ErrExist) {
		t.Fatalf("second Create = %v, want fs.ErrExist", err)
	}
	b, err := f.Open("a")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Create("c"); !errors.Is(err, syscall.EMFILE) {
		t.Fatalf("Create beyond the limit = %v, want EMFILE", err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Create("c"); err != nil {
		t.Fatal(err)
	}
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	if now, peak := f.Files(); now != 1 || peak != 2 {
		t.Fatalf("Files = %d, %d, want 1, 2", now, peak)
	}
}
