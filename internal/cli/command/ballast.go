package command

import "runtime"

// heapBallastBytes is the size of an allocation that is never touched, so it costs address space
// but no memory. The garbage collector runs when the heap has doubled, so it waits for at least
// this much garbage. Each produce request allocates Raft's copy of its payload; without the
// ballast, a broker with a few live megabytes collected every 60 batches of 64 KiB, at a seventh of
// its CPU time.
const heapBallastBytes = 64 << 20

// keepHeapBallast allocates the ballast and keeps it alive until the returned function is called.
// Until then it also trims the heap of an idle process.
func keepHeapBallast() (release func()) {
	ballast := make([]byte, heapBallastBytes)
	stop := make(chan struct{})
	go trimHeapWhenIdle(stop)
	return func() {
		close(stop)
		runtime.KeepAlive(ballast)
	}
}
