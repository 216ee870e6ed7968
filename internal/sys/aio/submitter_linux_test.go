//go:build amd64 || arm64

package aio

import (
	"bytes"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/sys/eventloop"
)

func TestSubmitterEndsEachWriteOnceWithItsResult(t *testing.T) {
	fd, err := unix.MemfdCreate("sealed", unix.MFD_ALLOW_SEALING)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	s, supported := NewSubmitter(new(eventloop.Loop)), kernelHasAIO()
	defer s.Close()
	write := func(fd int, p []byte) (started, done bool, err error) {
		ended := make(chan struct{})
		if started = s.Start(fd, p, 0, func(d bool, e error) { done, err = d, e; close(ended) }); started {
			<-ended
		}
		return started, done, err
	}

	// There are more writes than queues, so each must have given its queue back.
	for round := range byte(2 * maxQueues) {
		if started, _, _ := write(-1, []byte{1}); started {
			t.Fatal("a write without a file has started")
		}
		p, got := bytes.Repeat([]byte{round}, 100), make([]byte, 100)
		started, done, err := write(fd, p)
		unix.Pread(fd, got, 0)
		if started != supported || done != supported || err != nil || done && !bytes.Equal(got, p) {
			t.Fatalf("round %d: started = %v, done = %v, error = %v, file = %v", round, started, done, err, got)
		}
	}

	if _, err := unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_WRITE); err != nil {
		t.Fatal(err)
	}
	if started, done, err := write(fd, []byte{1}); done || started && err != unix.EPERM {
		t.Errorf("write that fails: done = %v, error = %v; want EPERM", done, err)
	}
}
