//go:build amd64 || arm64

package aio

import (
	"bytes"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

func TestStructsMatchTheKernel(t *testing.T) {
	var r request
	if unsafe.Sizeof(r) != 64 || unsafe.Offsetof(r.rwFlags) != 12 || unsafe.Offsetof(r.flags) != 56 || unsafe.Sizeof(event{}) != 32 {
		t.Fatal("request or event differs from linux/aio_abi.h")
	}
}

// kernelHasAIO asks the kernel without the code under test. A sandbox may deny it.
func kernelHasAIO() bool {
	var context uintptr
	_, _, errno := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&context)), 0)
	return errno == 0
}

func TestConcurrentWritesGetTheirOwnResults(t *testing.T) {
	name, want := filepath.Join(t.TempDir(), "file"), kernelHasAIO()
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	fd := int(f.Fd())
	_, _ = unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_DIRECT) // where the file system has it
	var writers sync.WaitGroup
	for i := range maxQueues {
		writers.Go(func() {
			p, err := unix.Mmap(-1, 0, (i+1)<<12, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
			if err != nil {
				t.Error(err)
				return
			}
			defer unix.Munmap(p)
			for round := range byte(3) { // a queue is reused
				copy(p, bytes.Repeat([]byte{byte(i)<<4 | round}, len(p)))
				if done, err := WriteSynced(fd, p, int64(i)<<16); done != want || err != nil {
					t.Errorf("writer %d: done = %v, error = %v; want %v", i, done, err, want)
				}
				if got, _ := os.ReadFile(name); want && !bytes.HasPrefix(got[min(i<<16, len(got)):], p) {
					t.Errorf("writer %d: the file lacks the bytes of round %d", i, round)
				}
			}
		})
	}
	writers.Wait()
	for _, q := range queues.idle {
		if q.request.rwFlags != unix.RWF_DSYNC {
			t.Errorf("flags of a write = %#x, want RWF_DSYNC", q.request.rwFlags)
		}
	}
}

func TestFailedWriteIsNeverDone(t *testing.T) {
	fd, err := unix.MemfdCreate("sealed", unix.MFD_ALLOW_SEALING)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_WRITE); err != nil {
		t.Fatal(err)
	}
	if done, err := WriteSynced(fd, []byte{1}, 0); done || kernelHasAIO() && err != unix.EPERM {
		t.Errorf("write that fails: done = %v, error = %v; want EPERM", done, err)
	}
	if done, err := WriteSynced(-1, []byte{1}, 0); done || err != nil {
		t.Errorf("write that is not submitted: done = %v, error = %v; want it left to the caller", done, err)
	}
}
