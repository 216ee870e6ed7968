package pacing

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// largeFile writes a file of several steps, in one call so that the kernel caches it in large pieces.
func largeFile(t *testing.T) (name string, written []byte) {
	name = filepath.Join(t.TempDir(), "large")
	written = content(int(vfs.TruncateUnit())*2 + 12345)
	check(t, os.WriteFile(name, written, 0o600))
	return name, written
}

// removeAndFree removes a file from a busy disk, and returns how often it was truncated.
func removeAndFree(t *testing.T, name string) int {
	var truncations errfs.Faults
	truncations.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpTruncate}})
	pacer := newPacer()
	pacer.cfg.Now = func() time.Time { return time.Unix(1, 0) }
	pacer.ObserveSync(pacer.Now())

	freer := NewFreer(FreerConfig{FS: errfs.Wrap(vfs.OS(), &truncations), Pacer: pacer})
	check(t, freer.Remove(name))
	freer.Wait()
	return truncations.Hits()
}

func TestHardLinkKeepsTheWholeFile(t *testing.T) {
	name, written := largeFile(t)
	check(t, os.Link(name, name+".link"))
	removeAndFree(t, name)

	if got, err := os.ReadFile(name + ".link"); err != nil || !bytes.Equal(got, written) {
		t.Errorf("the link has %d of %d bytes: %v", len(got), len(written), err)
	}
}

func TestOtherProcessReadsTheWholeFile(t *testing.T) {
	name, written := largeFile(t)
	file, err := os.Open(name)
	check(t, err)

	// The pipe holds far less than the file, so cat is still reading when the file is removed.
	cat := exec.CommandContext(t.Context(), "cat")
	cat.Stdin = file
	out, err := cat.StdoutPipe()
	check(t, err)
	check(t, errors.Join(cat.Start(), file.Close()))
	removeAndFree(t, name)

	got, err := io.ReadAll(out)
	if err = errors.Join(err, cat.Wait()); err != nil || !bytes.Equal(got, written) {
		t.Errorf("cat has read %d of %d bytes: %v", len(got), len(written), err)
	}
}

// A socket reads the cached pages of a file after sendfile has returned, and after the file is closed.
func TestSocketSendsTheBytesOfAFreedFile(t *testing.T) {
	name, written := largeFile(t)
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC, 0)
	check(t, err)
	sender, receiver := os.NewFile(uintptr(pair[0]), "sender"), os.NewFile(uintptr(pair[1]), "receiver")
	defer receiver.Close()

	file, err := vfs.OS().Open(name)
	check(t, err)
	want := 0
	for at := int64(len(written)) - 100; at > 0; at -= vfs.TruncateUnit() / 4 {
		sent, err := file.SendAt(uintptr(pair[0]), at, 100)
		check(t, err)
		want += sent
	}
	check(t, errors.Join(file.Close(), sender.Close()))

	if steps := removeAndFree(t, name); steps != 2 {
		t.Errorf("the file was truncated %d times, want 2; the temporary directory must support file leases", steps)
	}
	if got, err := io.ReadAll(receiver); err != nil || want == 0 || !bytes.Equal(got, content(want)) {
		t.Errorf("received %d of %d bytes, of which %d are zeros: %v", len(got), want, bytes.Count(got, []byte{0}), err)
	}
}
