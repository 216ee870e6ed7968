package cmdutil

import "golang.org/x/sys/unix"

const getTermios, setTermios = unix.TCGETS, unix.TCSETS

// pipeState implements PipeState. Linux keeps the unread bytes after the reader has closed.
func pipeState(fd int) (unread int64, closed bool) {
	// first, so that the count of a closed pipe is final
	closed = readerClosed(fd)
	n, err := unix.IoctlGetUint32(fd, unix.TIOCINQ) // FIONREAD
	if err != nil {
		return unknownUnread, closed
	}
	return int64(n), closed
}
