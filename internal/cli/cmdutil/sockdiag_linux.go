package cmdutil

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"
)

// This file asks the kernel about the other end of a socket, as ss(8) does.

const anyState, anyCookie = ^uint32(0), ^uint64(0)

// askKernel sends a request of sock_diag(7), and reports whether it has decoded a response.
func askKernel(request, response any) bool {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return false
	}
	defer unix.Close(fd)

	header := unix.NlMsghdr{Len: uint32(unix.SizeofNlMsghdr + binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	message, _ := binary.Append(nil, binary.NativeEndian, header) // all fields have a fixed size
	message, _ = binary.Append(message, binary.NativeEndian, request)
	if _, err := unix.Write(fd, message); err != nil {
		return false
	}

	buffer := make([]byte, 1024)
	n, _, err := unix.Recvfrom(fd, buffer, unix.MSG_DONTWAIT) // the kernel has responded during the write
	if err != nil {
		return false
	}
	if _, err := binary.Decode(buffer[:n], binary.NativeEndian, &header); err != nil || header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return false
	}
	_, err = binary.Decode(buffer[unix.SizeofNlMsghdr:n], binary.NativeEndian, response)
	return err == nil
}

// unixSocket identifies a Unix socket by its inode. Zero stands for an unknown one.
type unixSocket uint32

// These are flags of a request for a Unix socket, and the attributes that they select.
const (
	showPeer, peerAttribute   = 0x04, 2
	showQueue, queueAttribute = 0x10, 4
)

// unixPeerOf returns the other end of a Unix socket.
func unixPeerOf(fd int) unixSocket {
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return 0
	}
	peer, _ := unixSocket(stat.Ino).attribute(showPeer, peerAttribute)
	return unixSocket(peer)
}

// attribute returns the first number of one attribute of the socket.
func (s unixSocket) attribute(show uint32, kind uint16) (value uint32, found bool) {
	request := struct {
		Family              uint8
		_                   [3]byte
		States, Inode, Show uint32
		Cookie              uint64
	}{Family: unix.AF_UNIX, States: anyState, Inode: uint32(s), Show: show, Cookie: anyCookie}
	var response struct {
		_            [16]byte
		Length, Kind uint16
		Value        uint32
	}

	if s == 0 || !askKernel(request, &response) || response.Kind != kind {
		return 0, false
	}
	return response.Value, true
}

// tcpSocket identifies one end of a TCP connection.
type tcpSocket struct{ local, remote netip.AddrPort }

// These are the structures for a TCP socket, which package unix lacks.
type (
	tcpID struct {
		LocalPort, RemotePort [2]byte
		Local, Remote         [16]byte
		Interface             uint32
		Cookie                uint64
	}
	tcpRequest struct {
		Family, Protocol uint8
		_                [2]byte
		States           uint32
		ID               tcpID
	}
	tcpResponse struct {
		Family, State                        uint8
		_                                    [2]byte
		ID                                   tcpID
		Expires, Unread, Unsent, User, Inode uint32
	}
)

// lookUp returns how many bytes the socket has received that its owner has not read, and whether the
// owner has closed it. found is false unless the socket is in this network namespace.
func (s tcpSocket) lookUp() (unread int64, closed, found bool) {
	request := tcpRequest{Family: unix.AF_INET, Protocol: unix.IPPROTO_TCP, States: anyState, ID: tcpID{Cookie: anyCookie}}
	if s.local.Addr().Is6() {
		request.Family = unix.AF_INET6
	}
	binary.BigEndian.PutUint16(request.ID.LocalPort[:], s.local.Port())
	binary.BigEndian.PutUint16(request.ID.RemotePort[:], s.remote.Port())
	copy(request.ID.Local[:], s.local.Addr().AsSlice())
	copy(request.ID.Remote[:], s.remote.Addr().AsSlice())

	// Without the connection, the kernel describes the socket that listens on its port.
	var r tcpResponse
	if !askKernel(request, &r) || r.State == unix.BPF_TCP_LISTEN {
		return 0, false, false
	}

	// A connection that is not accepted yet has no inode either.
	opening := r.State == unix.BPF_TCP_ESTABLISHED || r.State == unix.BPF_TCP_SYN_RECV
	return int64(r.Unread), r.Inode == 0 && !opening, true
}
