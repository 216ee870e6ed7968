//go:build linux && !race

package rawsock

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

func read(fd uintptr, b []byte) (int, error)  { return transfer(syscall.SYS_READ, fd, b, 0) }
func write(fd uintptr, b []byte) (int, error) { return transfer(syscall.SYS_WRITE, fd, b, 0) }

func writeMore(fd uintptr, b []byte) (int, error) {
	return transfer(unix.SYS_SENDTO, fd, b, unix.MSG_MORE)
}

func transfer(trap, fd uintptr, b []byte, flags uintptr) (int, error) {
	n, _, errno := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), flags, 0, 0)
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
