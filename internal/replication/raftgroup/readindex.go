package raftgroup

import (
	"encoding/binary"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// readRounds confirms leadership with Raft's ReadIndex: a majority must respond to a heartbeat sent
// after the request. One round runs at a time. Requests that arrive meanwhile share the next round,
// because the current one started before them. A round is never reissued: Raft repeats it with
// every heartbeat until this replica steps down.
type readRounds struct {
	counter   uint64 // number of the latest round, across terms
	rounds    uint64 // rounds in this term
	waiting   []read
	current   []read // requests of the running round, or nil
	confirmed bool   // the round finishes when index is applied
	index     raftid.Index
}

// read is a request that waits for a round.
type read struct {
	wanted func() bool // nil means always
	done   func(error)
}

// ReadIndex calls done on the loop goroutine, possibly before it returns, and before that turn is
// published. The error is nil if this replica was the leader at some time after the call and has
// applied everything committed by then. It is ErrNotLeader if the replica is not ready or steps
// down first, and OfflineError if it is or goes offline.
//
// wanted may be nil. Once it reports false, the request may be dropped without a call of done, so
// that requests do not pile up behind a stalled round.
func (c *Core) ReadIndex(wanted func() bool, done func(error)) {
	switch {
	case c.offline != nil:
		done(c.OfflineError())
	case !c.CaughtUp():
		done(ErrNotLeader)
	case c.members.soleVoter(c.id):
		// No other replica can have been elected.
		done(nil)
	default:
		c.reads.add(read{wanted: wanted, done: done})
	}
}

// add queues a request for the next round. It drops the unwanted ones whenever the slice is full,
// and leaves room for as many as remain, so the cost per request is constant.
func (r *readRounds) add(request read) {
	if len(r.waiting) == cap(r.waiting) {
		r.waiting = slices.DeleteFunc(r.waiting, func(w read) bool { return w.wanted != nil && !w.wanted() })
		r.waiting = slices.Grow(r.waiting, len(r.waiting))
	}
	r.waiting = append(r.waiting, request)
}

// startReadRound starts a round if requests are waiting and none is running.
func (c *Core) startReadRound() error {
	r := &c.reads
	if len(r.current) > 0 || len(r.waiting) == 0 {
		return nil
	}
	if c.node.BasicStatus().RaftState != raft.StateLeader {
		// the Ready with the step-down fails the requests
		return nil
	}

	r.current = r.waiting
	r.waiting = nil
	r.confirmed = false
	r.counter++
	r.rounds++

	// Raft returns the number with its confirmation, which tells this round from earlier ones.
	number := binary.BigEndian.AppendUint64(nil, r.counter)
	return c.storage.guard(func() error {
		c.node.ReadIndex(number)
		return nil
	})
}

// recordReadStates marks the running round as confirmed if states includes it.
func (c *Core) recordReadStates(states []raft.ReadState) {
	r := &c.reads
	for _, s := range states {
		isLatest := len(s.RequestCtx) == 8 && binary.BigEndian.Uint64(s.RequestCtx) == r.counter
		if isLatest && len(r.current) > 0 {
			r.confirmed = true
			r.index = raftid.Index(s.Index)
		}
	}
}

// finishReadRound completes the round once it is confirmed and its read index is applied.
func (c *Core) finishReadRound() {
	r := &c.reads
	if !r.confirmed || c.applied < r.index || !c.CaughtUp() {
		return
	}

	current := r.current
	r.current = nil
	r.confirmed = false
	for _, w := range current {
		w.done(nil)
	}
}

// confirmReadsAlone confirms all requests if this leader has just become the only voter. Raft would
// wait for another heartbeat response.
func (c *Core) confirmReadsAlone() {
	r := &c.reads
	if c.members.soleVoter(c.id) && len(r.current)+len(r.waiting) > 0 {
		r.current = append(r.current, r.waiting...)
		r.waiting = nil
		r.confirmed = true
		r.index = raftid.Index(c.node.BasicStatus().GetCommit())
	}
}

// failReads fails all running and waiting requests.
func (c *Core) failReads(err error) {
	ending := append(c.reads.current, c.reads.waiting...)

	// The counter stays, so that a late confirmation matches no later round.
	c.reads = readRounds{counter: c.reads.counter}
	for _, w := range ending {
		w.done(err)
	}
}

// validHeartbeatContext reports whether the round number in a heartbeat response is one that Raft
// has issued in this term.
func (c *Core) validHeartbeatContext(m *pb.Message) bool {
	number := m.GetContext()
	return len(number) == 0 || len(number) == 8 && binary.LittleEndian.Uint64(number) <= c.reads.rounds
}
