//go:build linux

package main

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// reportedBlock is the smallest block of free memory that a VM reports, and the size of a huge
// page.
const reportedBlock = 2 * mib

// warmMemory is free memory that a VM does not return to its host.
//
// A VM with free page reporting returns each free block of 2 MiB within seconds. The next write to
// that memory faults in the host, and counts as CPU time of the writer. Filling the page cache then
// costs over ten times as much as in memory that was just freed, so each run would depend on the
// one before it.
//
// warmMemory touches huge pages once, and frees all but the first small page of each. What remains
// is too small to be reported, and the kernel uses small blocks first. The kept pages lie in pipes,
// where the kernel cannot move them to join the free blocks again.
type warmMemory struct{ pipes []int }

// keep sets aside sizeMiB, or half of the free memory if that is less. It does nothing if it has
// already done so, or if the machine reports no memory. The caller must call release.
func (w *warmMemory) keep(sizeMiB int) error {
	reports, err := readMemoryReports()
	if err != nil || reports == 0 || w.pipes != nil {
		return err
	}

	var system unix.Sysinfo_t
	_ = unix.Sysinfo(&system) // fails only for a bad pointer
	size := min(sizeMiB, int(system.Freeram/mib)*int(system.Unit)/2) * mib / reportedBlock * reportedBlock
	if size == 0 {
		return nil
	}
	m, err := unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}

	err = os.NewSyscallError("madvise", unix.Madvise(m, unix.MADV_HUGEPAGE))
	const pagesPerPipe = 16 // the default capacity
	for part := range slices.Chunk(m, pagesPerPipe*reportedBlock) {
		if err == nil {
			err = w.pin(part)
		}
	}
	return errors.Join(err, os.NewSyscallError("munmap", unix.Munmap(m)))
}

// pin touches each huge page of part, and puts its first small page into a new pipe.
func (w *warmMemory) pin(part []byte) error {
	ends := make([]int, 2)
	if err := unix.Pipe2(ends, unix.O_CLOEXEC); err != nil {
		return os.NewSyscallError("pipe2", err)
	}
	w.pipes = append(w.pipes, ends...)

	for block := range slices.Chunk(part, reportedBlock) {
		block[0] = 1

		// Advice about a part of a huge page splits it, which is impossible once it is in the pipe.
		first := unix.Iovec{Base: &block[0], Len: 1}
		if err := unix.Madvise(block[:os.Getpagesize()], unix.MADV_COLD); err != nil {
			return os.NewSyscallError("madvise", err)
		}
		if _, err := unix.Vmsplice(ends[1], []unix.Iovec{first}, unix.SPLICE_F_NONBLOCK); err != nil {
			return os.NewSyscallError("vmsplice", err)
		}
	}
	return nil
}

func (w *warmMemory) release() (err error) {
	for _, end := range w.pipes {
		err = errors.Join(err, os.NewSyscallError("close", unix.Close(end)))
	}
	w.pipes = nil
	return err
}
