//go:build linux && (amd64 || arm64) && !race

package rawsock

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxVectors is IOV_MAX.
const maxVectors = 1024

func read(fd uintptr, b []byte) (int, error) {
	n, _, errno := syscall.RawSyscall6(unix.SYS_RECVFROM, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), 0, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}

// vectors is the reused argument of sendmsg.
type vectors []unix.Iovec

// write writes the start of pieces, the first of which is not empty.
func (v *vectors) write(fd uintptr, pieces [][]byte, more bool) (int, error) {
	list := (*v)[:0]
	room := maxBytes
	for _, piece := range pieces[:min(len(pieces), maxVectors)] {
		if n := min(len(piece), room); n > 0 {
			list = append(list, unix.Iovec{Base: &piece[0], Len: uint64(n)})
			room -= n
		}
	}

	flags := uintptr(unix.MSG_NOSIGNAL)
	if more {
		flags |= unix.MSG_MORE
	}
	header := unix.Msghdr{Iov: &list[0], Iovlen: uint64(len(list))}
	n, _, errno := syscall.RawSyscall(unix.SYS_SENDMSG, fd, uintptr(unsafe.Pointer(&header)), flags)
	clear(list)
	*v = list

	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
