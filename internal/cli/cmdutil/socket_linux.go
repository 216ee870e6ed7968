package cmdutil

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// watchSocket is watchOutput for a socket.
func watchSocket(fd int) (state PipeState, receiptOnly bool) {
	local, _ := unix.Getsockname(fd)
	remote, _ := unix.Getpeername(fd)
	if _, isUnix := local.(*unix.SockaddrUnix); isUnix {
		kind, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE)
		return func() (int64, bool) { return unixSocketState(fd) }, kind == unix.SOCK_DGRAM
	}

	reader := tcpSocket{local: addrPortOf(remote), remote: addrPortOf(local)}
	if _, _, found := reader.lookUp(); !found {
		return func() (int64, bool) { return queueState(fd) }, true
	}
	return func() (int64, bool) { return localTCPState(fd, reader) }, false
}

// unixSocketState implements PipeState. The send queue of a Unix socket counts the memory of the
// writes that are not fully read, which is more than their bytes.
func unixSocketState(fd int) (unread int64, closed bool) {
	// This comes first, so that the count of a closed socket is final.
	closed = readerClosed(fd)
	queued, err := unix.IoctlGetUint32(fd, unix.SIOCOUTQ)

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

// tcpSocket identifies one end of a TCP connection.
type tcpSocket struct{ local, remote netip.AddrPort }

// These are the structures of sock_diag(7), which package unix lacks.
type (
	diagID struct {
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		Interface             uint32
		Cookie                uint64
	}
	diagRequest struct {
		Header           unix.NlMsghdr
		Family, Protocol uint8
		_                [2]byte
		States           uint32
		ID               diagID
	}
	diagResponse struct {
		Header                               unix.NlMsghdr
		Family, State                        uint8
		_                                    [2]byte
		ID                                   diagID
		Expires, Unread, Unsent, User, Inode uint32
	}
)

// lookUp asks the kernel how many bytes the socket has received that its owner has not read, and
// whether the owner has closed it. found is false unless the socket is in this network namespace.
func (s tcpSocket) lookUp() (unread int64, closed, found bool) {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return 0, false, false
	}
	defer unix.Close(fd)

	if _, err := unix.Write(fd, s.request()); err != nil {
		return 0, false, false
	}
	buffer := make([]byte, 1024)
	n, _, err := unix.Recvfrom(fd, buffer, unix.MSG_DONTWAIT) // the kernel has responded during the write
	if err != nil {
		return 0, false, false
	}

	// Without the connection, the kernel describes the socket that listens on its port.
	var r diagResponse
	_, err = binary.Decode(buffer[:n], binary.NativeEndian, &r)
	if err != nil || r.Header.Type != unix.SOCK_DIAG_BY_FAMILY || r.State == unix.BPF_TCP_LISTEN {
		return 0, false, false
	}

	// A connection that is not accepted yet has no inode either.
	opening := r.State == unix.BPF_TCP_ESTABLISHED || r.State == unix.BPF_TCP_SYN_RECV
	return int64(r.Unread), r.Inode == 0 && !opening, true
}

func (s tcpSocket) request() []byte {
	const anyState, anyCookie = ^uint32(0), ^uint64(0)
	r := diagRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: anyState, ID: diagID{Cookie: anyCookie}}
	r.Header = unix.NlMsghdr{Len: uint32(binary.Size(r)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if s.local.Addr().Is6() {
		r.Family = unix.AF_INET6
	}

	binary.BigEndian.PutUint16(r.ID.LocalPort[:], s.local.Port())
	binary.BigEndian.PutUint16(r.ID.RemotePort[:], s.remote.Port())
	copy(r.ID.Local[:], s.local.Addr().AsSlice())
	copy(r.ID.Remote[:], s.remote.Addr().AsSlice())

	encoded, _ := binary.Append(nil, binary.NativeEndian, r) // all fields have a fixed size
	return encoded
}
