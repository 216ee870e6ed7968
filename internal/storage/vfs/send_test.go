//go:build linux || darwin

package vfs_test

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The middle of a file is sent through a socket that repeatedly fills up.
func TestSendAtResumesAfterFullSocket(t *testing.T) {
	content := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	const margin = 1001
	want := content[margin : len(content)-margin]
	for name, disk := range map[string]vfs.FS{"sendfile": vfs.OS(), "limited": vfs.LimitOpenFiles(vfs.OS(), 1), "copy": memfs.New()} {
		t.Run(name, func(t *testing.T) {
			check := func(err error) {
				if t.Helper(); err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			check(disk.MkdirAll(dir))
			f, err := disk.Create(filepath.Join(dir, "log"))
			check(err)
			check(f.WriteVAt([][]byte{content}, 0))
			pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
			check(err)
			defer func() { check(errors.Join(unix.Close(pair[0]), unix.Close(pair[1]))) }()
			check(unix.SetNonblock(pair[0], true))
			socket, got := uintptr(pair[0]), make([]byte, len(content))
			sent, received, full := 0, 0, false
			for received < len(want) {
				for n := 1; n > 0 && sent < len(want); sent += n {
					n, err = f.SendAt(socket, int64(margin+sent), len(want)-sent)
					check(err)
					full = full || n == 0
				}
				n, err := unix.Read(pair[1], got[received:])
				check(err)
				received += n
			}
			if !bytes.Equal(got[:received], want) || !full {
				t.Errorf("received %d bytes, want the file's %d; socket was full = %v, want true", received, len(want), full)
			}
			if n, err := f.SendAt(socket, int64(len(content)), 1); n != 0 || !errors.Is(err, io.EOF) {
				t.Errorf("SendAt at the end = %d, %v, want 0, io.EOF", n, err)
			}
			check(f.Close())
			if n, err := f.SendAt(socket, 0, 1); n != 0 || !errors.Is(err, fs.ErrClosed) {
				t.Errorf("SendAt after Close = %d, %v, want 0, fs.ErrClosed", n, err)
			}
		})
	}
}
