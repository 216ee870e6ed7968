//go:build !linux || race

package rawsock

import "syscall"

// The race detector must see these calls, and other systems have no stable raw system calls.

func read(fd uintptr, b []byte) (int, error)  { return syscall.Read(int(fd), b) }
func write(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }

func writeMore(fd uintptr, b []byte) (int, error) { return write(fd, b) }
