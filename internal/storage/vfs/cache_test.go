//go:build linux || darwin

package vfs_test

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"
	"unsafe"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

func TestAlignedBuffer(t *testing.T) {
	for _, size := range []int{1, 100, 4096, 5000, 1 << 20} {
		b := vfs.AlignedBuffer(size)
		if address := uintptr(unsafe.Pointer(&b[0])); address%vfs.DirectAlignment != 0 || len(b) != size || cap(b) != size {
			t.Errorf("AlignedBuffer(%d): address %#x, length %d, capacity %d", size, address, len(b), cap(b))
		}
	}
}

// Aligned and unaligned I/O works after BypassCache, whether or not the file system supports direct
// I/O, and after the handle was evicted.
func TestBypassCacheAcceptsAnyAlignment(t *testing.T) {
	for _, fsys := range []vfs.FS{vfs.OS(), vfs.LimitOpenFiles(vfs.OS(), 1)} {
		dir := t.TempDir()
		f, err := fsys.Create(filepath.Join(dir, "direct"))
		mustDo(t, err)
		f.BypassCache()
		want := vfs.AlignedBuffer(2 * vfs.DirectAlignment)
		copy(want, bytes.Repeat([]byte("abc"), len(want)))
		_, err = f.WriteAt(want, 0)
		mustDo(t, errors.Join(err, f.SyncData()))
		other, err := fsys.Create(filepath.Join(dir, "other"))
		mustDo(t, errors.Join(err, other.Close()))
		if got := read(t, f, 5); got != "abcab" {
			t.Errorf("unaligned read = %q, want abcab", got)
		}
		f.BypassCache()
		_, err = f.WriteAt([]byte("xyz"), 7)
		mustDo(t, err)
		copy(want[7:], "xyz")
		f.BypassCache()
		got := vfs.AlignedBuffer(len(want))
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Errorf("aligned read starts with %q, %v; want %q", got[:12], err, want[:12])
		}
		mustDo(t, f.Close())
	}
}
