package memfs_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

func free(t *testing.T, f *memfs.FS) int64 {
	t.Helper()
	free, total, err := f.Space("/")
	must(t, err)
	if free < 0 || free > total {
		t.Fatalf("Space = %d free of %d, want 0 <= free <= total", free, total)
	}
	return free
}

func full(t *testing.T, err error) {
	t.Helper()
	var pathErr *fs.PathError
	if !vfs.IsDiskFull(err) || !errors.As(err, &pathErr) {
		t.Fatalf("err = %v, want ENOSPC with a path", err)
	}
}

// On a full disk a write stores what fits and fails, existing pages can be overwritten, and
// removing, replacing or truncating a file frees its pages.
func TestFullDiskFailsWritesUntilPagesAreFreed(t *testing.T) {
	f := memfs.New()
	f.SetCapacity(4*page + 100) // rounded down
	a := create(t, f, "a")
	write(t, a, 3*page-1, []byte("xy")) // pages 2 and 3; 0 and 1 are holes
	if got := free(t, f); got != 2*page {
		t.Fatalf("unexpected free space: %d bytes", got)
	}
	b := create(t, f, "b")
	full(t, b.WriteVAt([][]byte{fill('b', page), fill('c', 2*page)}, 0))
	if got := read(t, f, "b"); !bytes.Equal(got, append(fill('b', page), fill('c', page)...)) {
		t.Fatalf("short write left %d bytes, want the first two pages", len(got))
	}
	if _, err := a.WriteAt([]byte("z"), 0); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("write into a hole on a full disk = %v, want ENOSPC", err)
	}
	write(t, a, 3*page-1, []byte("zz"))
	must(t, a.Truncate(100*page)) // a hole
	must(t, a.SyncData())
	must(t, a.Truncate(3*page))
	if got := free(t, f); got != page {
		t.Fatalf("free after truncating a page = %d, want one page", got)
	}
	must(t, f.Remove("b"))
	if got := free(t, f); got != page {
		t.Fatalf("free while a removed file is open = %d, want one page", got)
	}
	must(t, b.Close())
	if got := free(t, f); got != 3*page {
		t.Fatalf("unexpected free space: %d bytes", got)
	}
	must(t, f.Rename("a", "replaced"))
	write(t, create(t, f, "a"), 0, []byte("x"))
	must(t, f.Rename("a", "replaced"))
	must(t, a.Close())
	if got := free(t, f); got != 3*page {
		t.Fatalf("free after replacing a file = %d, want three pages", got)
	}
	f.SetCapacity(page / 2)
	if got := free(t, f); got != 0 {
		t.Fatalf("free after shrinking the disk = %d, want 0", got)
	}
}

// Allocated pages count as used, read as zeros, and can be written on a full disk.
func TestAllocateReservesZeroedPages(t *testing.T) {
	f := memfs.New()
	f.SetCapacity(4 * page)
	file := create(t, f, "f")
	write(t, file, 0, []byte("x"))
	must(t, file.Allocate(2*page+1))
	if got := free(t, f); got != page {
		t.Fatalf("unexpected free space: %d bytes", got)
	}
	if got := read(t, f, "f"); !bytes.Equal(got, append([]byte("x"), make([]byte, 2*page)...)) {
		t.Fatalf("file has %d bytes, want \"x\" and two pages of zeros", len(got))
	}
	must(t, file.Allocate(page))
	full(t, file.Allocate(5*page))
	write(t, create(t, f, "g"), 0, fill('g', page))
	write(t, file, page, fill('y', page+1))
	full(t, file.Allocate(4*page))
	must(t, file.SyncData())
	must(t, f.SyncDir("/"))
	for _, clone := range []*memfs.FS{f.KillClone(), f.CrashClone(100, nil)} {
		if got := free(t, clone); got != 0 {
			t.Fatalf("free in a clone = %d, want 0", got)
		}
	}
	must(t, file.Truncate(page))
	if got := free(t, f); got != 2*page {
		t.Fatalf("free after Truncate = %d, want two pages", got)
	}
}

// In random scripts, the running page count always equals that of a clone, which recounts.
func TestUsedPagesMatchRecount(t *testing.T) {
	for seed := range testsize.Pick[uint64](3, 20) {
		rng := rand.New(rand.NewPCG(seed, 6))
		f := memfs.New()
		f.SetCapacity(20 * page)
		rejected := 0
		for step := range 300 {
			name, other := fmt.Sprint(rng.IntN(4)), fmt.Sprint(rng.IntN(4))
			if copied, err := f.Create(name); err == nil {
				must(t, copied.Close())
			}
			file, err := f.Open(name)
			must(t, err)
			off := rng.Int64N(8 * page)
			switch rng.IntN(7) {
			case 0:
				err = file.Truncate(off)
			case 1:
				err = file.Allocate(off)
			case 2:
				err = f.Remove(name)
			case 3:
				err = f.Rename(name, other)
			default:
				err = file.WriteVAt([][]byte{fill('x', rng.IntN(3*page)), fill('y', rng.IntN(page))}, off)
			}
			if err != nil {
				full(t, err)
				rejected++
			}
			must(t, file.Close())
			if got, want := free(t, f), free(t, f.KillClone()); got != want {
				t.Fatalf("seed %d, step %d: free = %d, want %d", seed, step, got, want)
			}
		}
		if rejected == 0 {
			t.Fatalf("seed %d: the disk was never full", seed)
		}
	}
}
