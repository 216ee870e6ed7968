package leadercall

import (
	"maps"
	"slices"
)

// Pending numbers the calls that wait for replies. It is not safe for concurrent use.
type Pending[Call any] struct {
	nextID uint64
	calls  map[uint64]*Call
}

// NewPending numbers calls from firstID, which must be random in a cluster: the replies to an
// earlier process of the node may still arrive.
func NewPending[Call any](firstID uint64) *Pending[Call] {
	return &Pending[Call]{nextID: firstID, calls: map[uint64]*Call{}}
}

// Add returns the ID that the replies to a call must carry.
func (p *Pending[Call]) Add(c *Call) (id uint64) {
	id = p.nextID
	p.nextID++
	p.calls[id] = c
	return id
}

// Get returns a call, or nil if it has ended.
func (p *Pending[Call]) Get(id uint64) *Call { return p.calls[id] }

// Remove forgets a call.
func (p *Pending[Call]) Remove(id uint64) { delete(p.calls, id) }

// Len returns the number of calls.
func (p *Pending[Call]) Len() int { return len(p.calls) }

// All returns the calls in the order of their IDs.
func (p *Pending[Call]) All() []*Call {
	calls := make([]*Call, 0, len(p.calls))
	for _, id := range slices.Sorted(maps.Keys(p.calls)) {
		calls = append(calls, p.calls[id])
	}
	return calls
}
