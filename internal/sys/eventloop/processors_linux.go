package eventloop

import (
	"math"
	"runtime/metrics"
)

// processors looks at what the Go runtime's processors are doing. It is not safe for concurrent use.
type processors struct {
	samples [4]metrics.Sample
	// lastingCalls is the lowest number of system calls seen so far. Package os/signal has one that never
	// ends, and needs no processor.
	lastingCalls uint64
}

func newProcessors() processors {
	return processors{
		samples: [...]metrics.Sample{
			{Name: "/sched/gomaxprocs:threads"},
			{Name: "/sched/goroutines/running:goroutines"},
			{Name: "/sched/goroutines/runnable:goroutines"},
			{Name: "/sched/goroutines/not-in-go:goroutines"},
		},
		lastingCalls: math.MaxUint64,
	}
}

// haveSpare reports whether a processor is idle, although the caller has one.
//
// A system call counts, because it keeps its processor until the runtime's monitor notices. Without this
// check, payments beside a bulk producer waited behind its syncs, and had 1.75 times the p99.
func (p *processors) haveSpare() bool {
	metrics.Read(p.samples[:])
	value := func(i int) uint64 { return p.samples[i].Value.Uint64() }
	all, running, runnable, calls := value(0), value(1), value(2), value(3)

	p.lastingCalls = min(p.lastingCalls, calls)
	return running+runnable+calls-p.lastingCalls < all
}
