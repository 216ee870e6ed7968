package offheap

import "golang.org/x/sys/unix"

// adviseHugePages spares random reads of a large array most of their TLB misses.
func adviseHugePages(b []byte) { _ = unix.Madvise(b, unix.MADV_HUGEPAGE) }
