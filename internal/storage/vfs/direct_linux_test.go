package vfs_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// cachedPages returns how many pages of a file's first size bytes are in the page cache.
func cachedPages(t *testing.T, name string, size int) int {
	t.Helper()
	f, err := os.Open(name)
	mustDo(t, err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
	mustDo(t, errors.Join(err, f.Close()))
	defer func() { mustDo(t, unix.Munmap(mapped)) }()

	pages := make([]byte, size/os.Getpagesize())
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE,
		uintptr(unsafe.Pointer(&mapped[0])), uintptr(size), uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		t.Fatal(errno)
	}
	return len(pages) - bytes.Count(pages, []byte{0})
}

// A wrapper that did not pass the call on would only cost speed, which no other test notices.
func TestWriteDirectPassesPageCacheThroughAllWrappers(t *testing.T) {
	const size = 256 << 10
	data := vfs.AlignedBuffer(size)
	copy(data, bytes.Repeat([]byte("abc"), size))

	// The file system may have no direct I/O, so a file with BypassCache sets the expectation.
	control := filepath.Join(t.TempDir(), "control")
	f, err := vfs.OS().Create(control)
	mustDo(t, err)
	f.BypassCache()
	_, err = f.WriteAt(data, 0)
	mustDo(t, errors.Join(err, f.Close()))
	want := cachedPages(t, control, size)

	for durability, wantSyncs := range map[vfs.Durability]int{vfs.Unsynced: 0, vfs.Synced: 1} {
		syncs := 0
		timed := vfs.Timed(vfs.OS(), time.Now, func(time.Duration) { syncs++ })
		name := filepath.Join(t.TempDir(), "direct")
		f, err := vfs.LimitOpenFiles(vfs.WatchReads(timed), 1).Create(name)
		mustDo(t, err)

		mustDo(t, vfs.WriteDirect(f, data, 0, durability))
		if got := cachedPages(t, name, size); got != want || syncs != wantSyncs {
			t.Errorf("synced %t: %d cached pages and %d syncs, want %d and %d", durability, got, syncs, want, wantSyncs)
		}

		// Neither kind of write needs to be aligned afterward.
		mustDo(t, errors.Join(f.WriteVAt([][]byte{[]byte("x")}, 1), vfs.WriteDirect(f, []byte("y"), 2, durability)))
		if got := read(t, f, 5); got != "axyab" {
			t.Errorf("synced %t: read %q, want axyab", durability, got)
		}
		mustDo(t, f.Close())
	}
}

// Each write covers the end of the previous one again, while readers keep that page in the cache.
func TestReadsSeeDirectWrites(t *testing.T) {
	const step, writes = 3000, 300
	want := vfs.AlignedBuffer(step*writes + vfs.DirectAlignment)
	for i := range want {
		want[i] = byte(1 + i%251)
	}

	name := filepath.Join(t.TempDir(), "direct")
	f, err := vfs.OS().Create(name)
	mustDo(t, err)
	other, err := vfs.OS().Open(name)
	mustDo(t, errors.Join(err, f.Truncate(int64(len(want)))))
	defer func() { mustDo(t, errors.Join(f.Close(), other.Close())) }()

	var written atomic.Int64
	var readers sync.WaitGroup
	turns := make(chan struct{}, 4)
	for _, handle := range []vfs.File{f, other} {
		readers.Go(func() {
			for range turns {
				end := written.Load()
				got := make([]byte, step)
				if _, err := handle.ReadAt(got, end-step); err != nil || !bytes.Equal(got, want[end-step:end]) {
					t.Errorf("the bytes before %d differ from those written: %v", end, err)
				}
			}
		})
	}
	defer readers.Wait()
	defer close(turns)

	blocks := vfs.AlignedBuffer(2 * vfs.DirectAlignment)
	for i := range writes {
		from := i * step / vfs.DirectAlignment * vfs.DirectAlignment
		clear(blocks)
		copy(blocks, want[from:(i+1)*step])
		mustDo(t, vfs.WriteDirect(f, blocks, int64(from), i%10 == 0))

		written.Store(int64(i+1) * step)
		turns <- struct{}{}
		turns <- struct{}{}
	}
	mustDo(t, f.SyncData())
}
