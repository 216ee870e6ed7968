package vfs

import (
	"errors"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReserveKeepsSizeAndTruncateReleasesIt(t *testing.T) {
	const reserved = 1 << 20
	name := filepath.Join(t.TempDir(), "file")
	f, err := LimitOpenFiles(OS(), 1).Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	check := func(err error, allocated bool) {
		t.Helper()
		var stat unix.Stat_t
		if err := errors.Join(err, unix.Stat(name, &stat)); err != nil || stat.Size != 3 || (stat.Blocks*512 >= reserved) != allocated {
			t.Fatalf("%d bytes in %d blocks, %v; want 3 bytes, and reserved space: %t", stat.Size, stat.Blocks, err, allocated)
		}
		if bytes, err := f.Allocated(); err != nil || (bytes >= reserved) != allocated {
			t.Fatalf("Allocated = %d, %v; want reserved space: %t", bytes, err, allocated)
		}
	}
	check(f.WriteVAt([][]byte{[]byte("abc")}, 0), false)
	if err := f.Reserve(3, reserved); errors.Is(err, errors.ErrUnsupported) {
		t.Log("the file system reserves no space")
		check(nil, false)
	} else {
		check(err, true)
	}
	check(f.Truncate(3), false)
}
