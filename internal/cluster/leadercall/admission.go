package leadercall

import (
	"math"
	"sync"
)

// limits bound the requests of one operation that a node has in flight, and separately those that
// it serves for other nodes. Each request holds a goroutine.
type limits struct{ perPartition, total int }

// CallsMax is the total limit of an Endpoint.
const CallsMax = 4 * 4096

var defaultLimits = limits{perPartition: 4096, total: CallsMax}

// admission counts requests in flight. The zero value is ready for concurrent use.
type admission struct {
	mu        sync.Mutex
	perOp     [math.MaxInt8 + 1]int
	perTarget map[Target]int
}

// acquire reports whether a request is admitted. If so, release must follow.
func (a *admission) acquire(t Target, l limits) bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	inFlight := a.perTarget[t]
	if inFlight >= l.perPartition {
		return false
	}

	// A partition's first request is exempt, so partitions that hang cannot stop the others.
	if inFlight > 0 && a.perOp[t.Op] >= l.total {
		return false
	}

	if a.perTarget == nil {
		a.perTarget = map[Target]int{}
	}
	a.perOp[t.Op]++
	a.perTarget[t]++
	return true
}

func (a *admission) release(t Target) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.perOp[t.Op]--
	a.perTarget[t]--
	if a.perTarget[t] == 0 {
		delete(a.perTarget, t)
	}
}
