package pgconnect

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func setUserTimeout(conn syscall.RawConn, milliseconds int) error {
	var optionErr error
	err := conn.Control(func(fd uintptr) {
		optionErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, milliseconds)
	})
	return errors.Join(err, os.NewSyscallError("set tcp_user_timeout", optionErr))
}
