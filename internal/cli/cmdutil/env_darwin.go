package cmdutil

import "golang.org/x/sys/unix"

const getTermios, setTermios = unix.TIOCGETA, unix.TIOCSETA

// pipeState implements PipeState. On the write end macOS reports the unread bytes as the file
// size, and only while the reader has the pipe open.
func pipeState(fd int) (unread int64, closed bool) {
	var stat unix.Stat_t
	err := unix.Fstat(fd, &stat)
	if closed = readerClosed(fd); closed || err != nil {
		return unknownUnread, closed
	}
	return stat.Size, false
}
