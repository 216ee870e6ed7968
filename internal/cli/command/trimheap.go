package command

import (
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// The process is idle if it allocates less than idleAllocBytes in trimInterval.
	trimInterval   = 5 * time.Second
	idleAllocBytes = 4 << 20
	// trimAllocBytes is how much must have been allocated since the last trim for another.
	trimAllocBytes = 128 << 20
)

// trimHeapWhenIdle returns unused memory to the operating system once a burst of work is over,
// until stop is closed. The runtime would keep as much again as is live, which is over 100 MiB for
// 10,000 idle partitions.
func trimHeapWhenIdle(stop <-chan struct{}) {
	ticker := time.NewTicker(trimInterval)
	defer ticker.Stop()
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	var last, trimmed uint64
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
		}
		metrics.Read(sample)
		allocated := sample[0].Value.Uint64()
		if allocated-last < idleAllocBytes && allocated-trimmed >= trimAllocBytes {
			debug.FreeOSMemory()
			trimmed = allocated
		}
		last = allocated
	}
}
