package memfs_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"reflect"
	"sync"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const page = 4096

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func create(t *testing.T, f vfs.FS, name string) vfs.File {
	t.Helper()
	file, err := f.Create(name)
	must(t, err)
	return file
}

func write(t *testing.T, f vfs.File, off int64, b []byte) {
	t.Helper()
	_, err := f.WriteAt(b, off)
	must(t, err)
}

// read returns the content of a file, or nil if it is missing.
func read(t *testing.T, f vfs.FS, name string) []byte {
	t.Helper()
	file, err := f.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	must(t, err)
	defer file.Close()
	size, err := file.Size()
	must(t, err)
	b := make([]byte, size)
	if _, err := file.ReadAt(b, 0); err != io.EOF {
		must(t, err)
	}
	return b
}

func fill(c byte, n int) []byte { return bytes.Repeat([]byte{c}, n) }

// model tracks the written and the durable state of the files in one directory.
type model struct {
	names, durable map[string]*modelFile
}

type modelFile struct{ written, durable []byte }

func (m *model) dump(written bool) map[string]string {
	names := m.durable
	if written {
		names = m.names
	}
	out := map[string]string{}
	for name, f := range names {
		out[name] = string(f.durable)
		if written {
			out[name] = string(f.written)
		}
	}
	return out
}

func dump(t *testing.T, f vfs.FS) map[string]string {
	t.Helper()
	out := map[string]string{}
	names, err := f.List("/")
	must(t, err)
	for _, name := range names {
		out[name] = string(read(t, f, name))
	}
	return out
}

// After each step of a random script, CrashClone(0) has the durable data, CrashClone(100) the
// written data, and KillClone both.
func TestClonesMatchModel(t *testing.T) {
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 2))
		f := memfs.New()
		m := &model{names: map[string]*modelFile{}, durable: map[string]*modelFile{}}
		for step := range 60 {
			m.step(t, f, rng)
			if rng.IntN(20) == 0 {
				f = f.KillClone()
			}
			where := fmt.Sprintf("seed %d, step %d", seed, step)
			random := f.CrashClone(50, rng)
			scribble(t, random)
			for _, c := range []struct {
				name string
				fs   *memfs.FS
				want map[string]string
			}{
				{"original", f, m.dump(true)},
				{"kill", f.KillClone(), m.dump(true)},
				{"crash 0", f.CrashClone(0, nil), m.dump(false)},
				{"kill, crash 0", f.KillClone().CrashClone(0, nil), m.dump(false)},
				{"crash 100", f.CrashClone(100, nil), m.dump(true)},
				{"crash 100, crash 0", f.CrashClone(100, nil).CrashClone(0, nil), m.dump(true)},
			} {
				if got := dump(t, c.fs); !reflect.DeepEqual(got, c.want) {
					t.Fatalf("%s, %s: clone differs from the model: %d files, want %d", where, c.name, len(got), len(c.want))
				}
			}
		}
	}
}

// scribble overwrites and removes every file, to expose a clone that shares memory.
func scribble(t *testing.T, f vfs.FS) {
	names, err := f.List("/")
	must(t, err)
	for _, name := range names {
		file, err := f.Open(name)
		must(t, err)
		write(t, file, 0, fill(0xEE, 30000))
		must(t, file.SyncData())
		must(t, f.Remove(name))
	}
	must(t, f.SyncDir("/"))
}

func (m *model) step(t *testing.T, f vfs.FS, rng *rand.Rand) {
	t.Helper()
	name := string('a' + rune(rng.IntN(4)))
	file := m.names[name]
	if file == nil {
		must(t, create(t, f, name).Close())
		m.names[name] = &modelFile{}
		return
	}
	handle, err := f.Open(name)
	must(t, err)
	defer handle.Close()
	switch rng.IntN(8) {
	case 0:
		must(t, f.Remove(name))
		delete(m.names, name)
	case 1:
		other := string('a' + rune(rng.IntN(4)))
		must(t, f.Rename(name, other))
		delete(m.names, name)
		m.names[other] = file
	case 2:
		must(t, f.SyncDir("/"))
		m.durable = map[string]*modelFile{}
		for name, file := range m.names {
			m.durable[name] = file
		}
	case 3:
		must(t, handle.SyncData())
		file.durable = bytes.Clone(file.written)
	case 4:
		size := rng.IntN(20000)
		must(t, handle.Truncate(int64(size)))
		file.written = append(bytes.Clone(file.written), make([]byte, max(0, size-len(file.written)))...)[:size]
	default:
		off, b := rng.IntN(16000), fill(byte(rng.Uint32()), rng.IntN(9000))
		write(t, handle, int64(off), b)
		if len(b) == 0 {
			break
		}
		file.written = append(bytes.Clone(file.written), make([]byte, max(0, off+len(b)-len(file.written)))...)
		copy(file.written[off:], b)
	}
}

// After a crash, each unsynced page is old, new or a mix of sectors, and the page in which the
// write ended may be torn at any byte. Every outcome occurs.
func TestCrashKeepsOldNewOrTornPages(t *testing.T) {
	before, after := fill('o', 4*page), fill('n', 3*page+2000)
	seen := map[string]bool{}
	for seed := range uint64(200) {
		f := memfs.New()
		file := create(t, f, "f")
		write(t, file, 0, before)
		must(t, file.SyncData())
		must(t, f.SyncDir("/"))
		write(t, file, 0, after)
		got := read(t, f.CrashClone(50, rand.New(rand.NewPCG(seed, 3))), "f")
		if len(got) != len(before) {
			t.Fatalf("seed %d: size = %d, want it unchanged", seed, len(got))
		}
		for i := range 4 {
			p, o, n := got[i*page:(i+1)*page], before[i*page:(i+1)*page], append(bytes.Clone(after), fill('o', page)...)[i*page:(i+1)*page]
			switch {
			case bytes.Equal(p, o):
				seen["old"] = true
			case bytes.Equal(p, n):
				seen["new"] = true
			case i == 3 && bytes.Equal(p, append(fill('n', bytes.Count(p, []byte("n"))), fill('o', bytes.Count(p, []byte("o")))...)):
				seen["torn"] = true
			case sectorsOf(p, o, n):
				seen["sectors"] = true
			default:
				t.Fatalf("seed %d: page %d is neither old nor new", seed, i)
			}
		}
	}
	if len(seen) != 4 {
		t.Fatalf("outcomes = %v, want all four", seen)
	}
}

// sectorsOf reports whether each sector of p equals that of one or other.
func sectorsOf(p, one, other []byte) bool {
	for at := 0; at < len(p); at += 512 {
		if s := p[at : at+512]; !bytes.Equal(s, one[at:at+512]) && !bytes.Equal(s, other[at:at+512]) {
			return false
		}
	}
	return true
}

// Until the next sync, a crash leaves what WriteBack wrote, even if it was overwritten or truncated
// since.
func TestCrashKeepsWrittenBackPages(t *testing.T) {
	f := memfs.New()
	file := create(t, f, "f")
	must(t, f.SyncDir("/"))
	write(t, file, 0, fill('a', 2*page+10))
	f.WriteBack(100, nil)
	write(t, file, 0, fill('b', page))
	must(t, file.Truncate(page+1))
	left := fill('a', 2*page+10)
	for _, clone := range []*memfs.FS{f.CrashClone(0, nil), f.KillClone().CrashClone(0, nil)} {
		if got := read(t, clone, "f"); !bytes.Equal(got, left) {
			t.Fatalf("crash left %d bytes, want the content at WriteBack", len(got))
		}
	}
	now := append(fill('b', page), 'a')
	if got := read(t, f.CrashClone(100, nil), "f"); !bytes.Equal(got, now) {
		t.Fatalf("CrashClone(100) left %d bytes, want the latest content", len(got))
	}
	must(t, file.SyncData())
	if got := read(t, f.CrashClone(0, nil), "f"); !bytes.Equal(got, now) {
		t.Fatalf("crash after a sync left %d bytes, want the latest content", len(got))
	}
	// When the file grows again, the truncated part is zeros.
	must(t, file.Truncate(2*page))
	f.WriteBack(100, nil)
	if got := read(t, f.CrashClone(0, nil), "f"); !bytes.Equal(got, append(now, make([]byte, page-1)...)) {
		t.Fatal("truncated bytes reappeared")
	}
}

// After a crash while a file grows, its size is the old one, the new one or in between, and lost
// bytes read as zeros.
func TestCrashDuringGrowthLeavesAnySizeBetween(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(200) {
		f := memfs.New()
		file := create(t, f, "f")
		write(t, file, 0, fill('o', 100))
		must(t, file.SyncData())
		must(t, f.SyncDir("/"))
		write(t, file, 100, fill('n', 2*page))
		got := read(t, f.CrashClone(50, rand.New(rand.NewPCG(seed, 4))), "f")
		switch len(got) {
		case 100:
			seen["old"] = true
		case 100 + 2*page:
			seen["new"] = true
		default:
			seen["between"] = true
		}
		if len(got) < 100 || len(got) > 100+2*page || !bytes.Equal(got[:100], fill('o', 100)) {
			t.Fatalf("seed %d: size %d is out of range, or synced bytes were lost", seed, len(got))
		}
		for _, c := range got[100:] {
			if c == 0 {
				seen["zeros"] = true
			} else if c != 'n' {
				t.Fatalf("seed %d: byte = %q, want 'n' or 0", seed, c)
			}
		}
	}
	if len(seen) != 4 {
		t.Fatalf("outcomes = %v, want all four", seen)
	}
}

// A synced file is renamed over another without a directory sync. After a crash the target is the
// old or the new file, and the changes survive in order.
func TestCrashDuringRenameLeavesOldOrNewFile(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(100) {
		f := memfs.New()
		write(t, create(t, f, "state"), 0, []byte("old"))
		file, err := f.Open("state")
		must(t, err)
		must(t, file.SyncData())
		must(t, f.SyncDir("/"))
		next := create(t, f, "tmp")
		write(t, next, 0, []byte("new"))
		must(t, next.SyncData())
		must(t, f.Rename("tmp", "state"))
		got := dump(t, f.CrashClone(50, rand.New(rand.NewPCG(seed, 5))))
		seen[fmt.Sprint(got)] = true
	}
	want := map[string]bool{"map[state:old]": true, "map[state:new]": true, "map[state:old tmp:new]": true}
	if !reflect.DeepEqual(seen, want) {
		t.Fatalf("outcomes = %v, want %v", seen, want)
	}
}

func TestCrashLosesUnsyncedDirectories(t *testing.T) {
	f := memfs.New()
	must(t, f.MkdirAll("/a/b"))
	file := create(t, f, "/a/b/f")
	write(t, file, 0, []byte("x"))
	must(t, file.SyncData())
	must(t, f.SyncDir("/a/b"))
	must(t, f.SyncDir("/"))
	if names, err := f.CrashClone(0, nil).List("/a"); err != nil || len(names) != 0 {
		t.Fatalf("List = %v, %v, want the unsynced entry to be lost", names, err)
	}
	must(t, f.SyncDir("/a"))
	if got := read(t, f.CrashClone(0, nil), "/a/b/f"); string(got) != "x" {
		t.Fatalf("content = %q, want \"x\"", got)
	}
}

// After a failed sync, the page cache still shows the lost data, and only writing it again makes it
// durable.
func TestFailedSyncNeedsRewrite(t *testing.T) {
	f := memfs.New()
	file := create(t, f, "f")
	must(t, f.SyncDir("/"))
	write(t, file, 0, []byte("x"))
	f.FailSync(syscall.EIO)
	if err := file.SyncData(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("SyncData = %v, want EIO", err)
	}
	must(t, file.SyncData())
	if got := read(t, f.KillClone(), "f"); string(got) != "x" {
		t.Fatalf("cached content = %q, want \"x\"", got)
	}
	if got := read(t, f.CrashClone(100, nil), "f"); string(got) != "" {
		t.Fatalf("durable content = %q, want it empty", got)
	}
	write(t, file, 0, []byte("x"))
	must(t, file.SyncData())
	if got := read(t, f.CrashClone(0, nil), "f"); string(got) != "x" {
		t.Fatalf("durable content after rewriting = %q, want \"x\"", got)
	}
}

func TestDropCacheRevealsFailedSync(t *testing.T) {
	f := memfs.New()
	file := create(t, f, "f")
	write(t, file, 0, []byte("old"))
	must(t, file.SyncData())
	write(t, file, 0, []byte("new"))
	file.DropCache(0, 3)
	if got := read(t, f, "f"); string(got) != "new" {
		t.Fatalf("content of a dirty page = %q, want \"new\"", got)
	}
	f.FailSync(syscall.EIO)
	if err := file.SyncData(); !errors.Is(err, syscall.EIO) {
		t.Fatalf("SyncData = %v, want EIO", err)
	}
	file.DropCache(0, 3)
	if got := read(t, f, "f"); string(got) != "old" {
		t.Fatalf("content after a failed sync = %q, want \"old\"", got)
	}
}

func TestOpenFileSurvivesRemoveAndClone(t *testing.T) {
	f := memfs.New()
	file := create(t, f, "f")
	clone := f.CrashClone(100, nil)
	must(t, f.Remove("f"))
	write(t, file, 0, []byte("x"))
	b := make([]byte, 1)
	if _, err := file.ReadAt(b, 0); err != nil || b[0] != 'x' {
		t.Fatalf("ReadAt = %q, %v, want \"x\"", b, err)
	}
	if got := read(t, clone, "f"); got == nil || len(got) != 0 {
		t.Fatalf("content in the clone = %q, want an empty file", got)
	}
}

func TestKillReleasesLocks(t *testing.T) {
	f := memfs.New()
	l, err := f.Lock("LOCK")
	must(t, err)
	if _, err := f.Lock("/LOCK"); !errors.Is(err, vfs.ErrLocked) {
		t.Fatalf("second Lock = %v, want ErrLocked", err)
	}
	_, err = f.KillClone().Lock("LOCK")
	must(t, err)
	must(t, l.Close())
	if err := l.Close(); !errors.Is(err, fs.ErrClosed) {
		t.Fatalf("second Close = %v, want fs.ErrClosed", err)
	}
	_, err = f.Lock("LOCK")
	must(t, err)
}

// TestConcurrentUse is for the race detector.
func TestConcurrentUse(t *testing.T) {
	f := memfs.New()
	must(t, create(t, f, "shared").Close())
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			name := fmt.Sprint("own", i)
			for range 50 {
				own, err := f.Create(name)
				if err != nil {
					t.Error(err)
					return
				}
				shared, err := f.Open("shared")
				if err != nil {
					t.Error(err)
					return
				}
				_ = shared.WriteVAt([][]byte{fill(byte(i), 5000), {1}}, int64(i)*3000)
				_, _ = shared.ReadAt(make([]byte, 8000), 0)
				_ = shared.SyncData()
				_ = f.CrashClone(50, rand.New(rand.NewPCG(1, uint64(i))))
				_ = f.KillClone()
				_, _ = f.List("/")
				_ = own.Close()
				_ = f.Remove(name)
				_ = f.SyncDir("/")
			}
		})
	}
	wg.Wait()
}
