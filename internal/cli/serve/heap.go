package serve

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/sys/offheap"
)

// heapBallastBytes is the size of an allocation that is never touched, so it costs address space
// but no memory. The garbage collector runs when the heap has doubled, so it waits for at least
// this much garbage. Each produce request allocates Raft's copy of its payload; without the
// ballast, a broker with a few live megabytes collected every 60 batches of 64 KiB, at a seventh of
// its CPU time.
const heapBallastBytes = 64 << 20

// manageHeap allocates the ballast and keeps it alive until the returned function is called.
// Until then it also trims the heap of an idle process, and keeps the runtime's memory limit at what
// plan allows, unless GOMEMLIMIT is set.
func manageHeap(plan memlimit.Plan) (release func()) {
	setLimit := func(offHeap int64) {
		if plan.Limit > 0 && os.Getenv("GOMEMLIMIT") == "" {
			debug.SetMemoryLimit(plan.Runtime(offHeap) + heapBallastBytes) // the runtime counts the ballast
		}
	}
	setLimit(0)
	ballast := make([]byte, heapBallastBytes)
	stop := make(chan struct{})
	go trimHeapWhenIdle(stop)
	go followOffHeap(stop, setLimit)
	return func() {
		close(stop)
		runtime.KeepAlive(ballast)
	}
}

// The garbage that the ballast permits does take memory. Each byte of arrays outside the heap
// beyond offHeapFreeBytes takes a byte of that away, down to garbageMinBytes. A node with 100
// million idempotency keys thus collects about three times as often, and is 50 MiB smaller.
const offHeapFreeBytes, garbageMinBytes = 128 << 20, 12 << 20

// releaseStepBytes is the loss of permitted garbage at which the heap's spare memory is released.
const releaseStepBytes = 16 << 20

// withheldBytes returns how much less garbage the ballast permits.
func withheldBytes(offHeap int64) int64 {
	return min(max(offHeap-offHeapFreeBytes, 0), heapBallastBytes-garbageMinBytes)
}

// gcPercent returns the collector's percentage for a live heap that includes the ballast.
func gcPercent(configured int, live, offHeap int64) int {
	live = max(live, heapBallastBytes)
	return max(int(int64(configured)*(live-withheldBytes(offHeap))/live), min(configured, 1))
}

// followOffHeap applies gcPercent, and calls changed with each new size of the arrays outside the
// heap, until stop is closed. It leaves GOGC=off alone.
func followOffHeap(stop <-chan struct{}, changed func(offHeap int64)) {
	samples := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	configured := int(samples[0].Value.Uint64())
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	var released int64 // withheld at the last release, or less since
	var reported int64
	for current := configured; ; {
		select {
		case <-stop:
			debug.SetGCPercent(configured)
			return
		case <-ticker.C:
		case <-offheap.Grown():
		}

		// Buffers count toward the memory limit, but take no garbage away: they exist under load,
		// when more collections would cost the most.
		offHeap := offheap.MappedBytes()
		if all := offHeap + offheap.BufferBytes(); all != reported {
			reported = all
			changed(all)
		}
		if configured <= 0 {
			continue
		}
		metrics.Read(samples)
		if want := gcPercent(configured, int64(samples[1].Value.Uint64()), offHeap); want != current {
			debug.SetGCPercent(want)
			current = want
		}
		// A new leader loads its tags within a second, and the runtime would take minutes to return
		// the memory of the garbage before.
		withheld := withheldBytes(offHeap)
		if released = min(released, withheld); withheld-released >= releaseStepBytes {
			debug.FreeOSMemory()
			released = withheld
		}
	}
}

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
