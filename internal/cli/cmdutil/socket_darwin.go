package cmdutil

import "golang.org/x/sys/unix"

// watchSocket is watchOutput for a socket.
func watchSocket(fd int) (state PipeState, receiptOnly bool) {
	local, _ := unix.Getsockname(fd)
	kind, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
	if _, isUnix := local.(*unix.SockaddrUnix); isUnix && kind == unix.SOCK_STREAM {
		return func() (int64, bool) { return unixSocketState(fd) }, false
	}

	return func() (unread int64, closed bool) {
		unacknowledged, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_NWRITE)
		if closed = readerClosed(fd); closed || err != nil {
			return unknownUnread, closed
		}
		return int64(unacknowledged), false
	}, true
}

// unixSocketState implements PipeState. macOS puts the bytes into the reader's buffer, and lowers the
// writer's SO_SNDBUF by as many. The block size is the sum of the two, until the reader closes.
func unixSocketState(fd int) (unread int64, closed bool) {
	room, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUF)
	var stat unix.Stat_t
	if err == nil {
		err = unix.Fstat(fd, &stat)
	}

	if closed = readerClosed(fd); closed || err != nil {
		return unknownUnread, closed
	}
	return max(int64(stat.Blksize)-int64(room), 0), false
}
