package cmdutil

import (
	"net/netip"

	"golang.org/x/sys/unix"
)

// watchSocket is watchOutput for a socket.
func watchSocket(fd int) (state PipeState, receiptOnly bool) {
	local, _ := unix.Getsockname(fd)
	remote, _ := unix.Getpeername(fd)
	if _, isUnix := local.(*unix.SockaddrUnix); isUnix {
		kind, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
		reader := unixPeerOf(fd)
		return func() (int64, bool) { return unixSocketState(fd, reader) }, kind == unix.SOCK_DGRAM
	}

	reader := tcpSocket{local: addrPortOf(remote), remote: addrPortOf(local)}
	if _, _, found := reader.lookUp(); !found {
		return func() (int64, bool) { return queueState(fd) }, true
	}
	return func() (int64, bool) { return localTCPState(fd, reader) }, false
}

// unixSocketState implements PipeState. The send queue of a Unix socket counts the memory of the
// writes that are not fully read, which is more than their bytes. The reader's queue is exact, but
// can be seen only in this network namespace, and until it is closed.
func unixSocketState(fd int, reader unixSocket) (unread int64, closed bool) {
	// This comes first, so that the count of a closed socket is final.
	closed = readerClosed(fd)
	queued, err := unix.IoctlGetUint32(fd, unix.SIOCOUTQ)
	if exact, found := reader.attribute(showQueue, queueAttribute); found {
		queued = min(queued, exact)
	}

	// A reader that closes with unread data empties the queue, but first sets an error. So the
	// count is valid if there is no error afterward.
	if pollEvents(fd)&unix.POLLERR != 0 {
		return unknownUnread, true
	}
	if err != nil {
		return unknownUnread, closed
	}
	return int64(queued), closed
}

// localTCPState implements PipeState for a TCP connection whose other end is on this machine.
func localTCPState(fd int, reader tcpSocket) (unread int64, closed bool) {
	// Bytes move from the first queue to the second, so in this order none is missed.
	unacknowledged, closed := queueState(fd)
	if unacknowledged == unknownUnread {
		return unknownUnread, closed
	}
	received, closed, found := reader.lookUp()
	if !found {
		return unknownUnread, true
	}

	// The count is final once the reader has closed, so it must be taken afterward.
	if closed {
		if unacknowledged, _ = queueState(fd); unacknowledged == unknownUnread {
			return unknownUnread, true
		}
	}
	return unacknowledged + received, closed
}

func addrPortOf(address unix.Sockaddr) netip.AddrPort {
	switch a := address.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	}
	return netip.AddrPort{}
}
