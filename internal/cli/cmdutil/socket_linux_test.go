package cmdutil

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// A reader that takes part of a write must show progress, or it would pass for one that never reads.
func TestUnixSocketCountsUnreadBytesExactly(t *testing.T) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	reader, writer := os.NewFile(uintptr(fds[0]), "reader"), os.NewFile(uintptr(fds[1]), "writer")
	defer reader.Close()
	defer writer.Close()
	state, _ := watchOutput(writer)

	if _, err := writer.Write(make([]byte, 100)); err != nil {
		t.Fatal(err)
	}
	if _, err := reader.Read(make([]byte, 30)); err != nil {
		t.Fatal(err)
	}
	if unread, closed := state(); unread != 70 || closed {
		t.Errorf("state() = %d, %v; want 70, false", unread, closed)
	}

	reader.Close()
	if unread, closed := state(); unread != unknownUnread || !closed {
		t.Errorf("after the reader has closed: state() = %d, %v; want an unknown count", unread, closed)
	}
}
