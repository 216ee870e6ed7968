//go:build !linux || !(amd64 || arm64) || race

package rawsock

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// The race detector must see these calls, and other systems have no stable raw system calls.

// maxVectors is IOV_MAX.
const maxVectors = 1024

func read(fd uintptr, b []byte) (int, error) { return syscall.Read(int(fd), b) }

type vectors struct{}

func (vectors) write(fd uintptr, pieces [][]byte, _ bool) (int, error) {
	return unix.Writev(int(fd), pieces[:min(len(pieces), maxVectors)])
}
