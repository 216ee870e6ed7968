// Package offheap allocates large byte arrays that the garbage collector does not count.
//
// The collector lets the heap grow to twice its live size, so a long-lived array on the heap costs
// twice its size. An array outside the heap costs its size, and Free returns it at once.
package offheap

import (
	"fmt"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// MappedBytesMin is the size from which an array gets its own mapping, and so begins at a page.
// Smaller ones would waste parts of pages, and a process may only have about 65,000 mappings.
const MappedBytesMin = 128 << 10

var (
	mappedBytes, bufferBytes atomic.Int64
	grown                    = make(chan struct{}, 1)
)

// Grown receives after MappedBytes has risen. It has one receiver.
func Grown() <-chan struct{} { return grown }

// MappedBytes returns the size of all arrays from New that are outside the heap.
func MappedBytes() int64 { return mappedBytes.Load() }

// BufferBytes is MappedBytes for the arrays from NewBuffer.
func BufferBytes() int64 { return bufferBytes.Load() }

// Array is zeroed memory, which its owner must free.
type Array struct {
	// Bytes must not be used after Free, not even through a copy of the slice.
	Bytes   []byte
	mapping []byte        // nil for an array on the heap
	total   *atomic.Int64 // counts the mapping
}

// New allocates n bytes of lasting state. It fails if the system has no memory for them.
func New(n int) (Array, error) {
	a, err := allocate(n, &mappedBytes)
	if a.mapping != nil {
		adviseHugePages(a.mapping)
		select {
		case grown <- struct{}{}:
		default:
		}
	}
	return a, err
}

// NewBuffer is New for memory that comes and goes with the load.
func NewBuffer(n int) (Array, error) { return allocate(n, &bufferBytes) }

func allocate(n int, total *atomic.Int64) (Array, error) {
	if n < MappedBytesMin {
		return Array{Bytes: make([]byte, n)}, nil
	}

	b, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return Array{}, fmt.Errorf("map %d bytes of memory: %w", n, err)
	}
	total.Add(int64(n))
	return Array{Bytes: b, mapping: b, total: total}, nil
}

// Shrink keeps the first n bytes in place. It releases the pages behind them, if the array is mapped.
func (a *Array) Shrink(n int) {
	a.Bytes = a.Bytes[:n]
	page := unix.Getpagesize()
	if end := (n + page - 1) / page * page; end < len(a.mapping) {
		_ = unix.Madvise(a.mapping[end:], unix.MADV_DONTNEED) // after a failure, Free releases them
	}
}

// Free releases the memory. It may be called again.
func (a *Array) Free() {
	if a.mapping != nil {
		_ = unix.Munmap(a.mapping) // a failure only leaks the memory
		a.total.Add(-int64(len(a.mapping)))
	}
	*a = Array{}
}
