package raftgroup

import (
	"fmt"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Internal limits and timings that the tests of state machines derive their scenarios from.
const (
	TestCampaignStagger = campaignStagger
	TestCatchUpTimeout  = catchUpTimeout
	TestMaxMessageBytes = maxMessageBytes
	TestMinLinkRate     = minLinkRate
	TestResendDelay     = resendDelay
)

// TestCatchUpBudget returns a budget whose rounds have about readBytes, so that a small log takes
// many. Its window has room for the given number of them, which must be at least 1.
func TestCatchUpBudget(readBytes, rounds int) *CatchUpBudget {
	b := newCatchUpBudget(nil, roundBytes+(rounds-1)*max(readBytes, minRoundBytes))
	b.readBytes = readBytes
	return b
}

// TestSentRounds returns the rounds that were sent to a node and still hold their claims. It must
// not run concurrently with a turn.
func (b *CatchUpBudget) TestSentRounds(node uint32) (count int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range b.peers {
		for _, c := range p.active {
			if p.node == node && c.sent {
				count++
			}
		}
	}
	return count
}

// CoreHooks lets the tests of a state machine drive a Core without a Loop, inspect it and inject
// faults. Product code must not use it. Its methods must not run concurrently with a turn.
type CoreHooks struct{ c *Core }

// TestHooks returns the hooks of c.
func (c *Core) TestHooks() CoreHooks { return CoreHooks{c} }

// Ticks returns the number of ticks that the replica has run.
func (h CoreHooks) Ticks() uint { return h.c.space.ticks }

// Raft returns the RawNode, and makes a replica that is alone use it for now.
func (h CoreHooks) Raft() *raft.RawNode {
	h.c.endSolo()
	return h.c.node
}

// SetRaft replaces the RawNode. With a follower's node, Raft drops every proposal.
func (h CoreHooks) SetRaft(node *raft.RawNode) { h.c.node = node }

// CopyPosition makes the Core assume the term, role and indexes of another, without telling Raft.
func (h CoreHooks) CopyPosition(from *Core) {
	h.c.termStart, h.c.term, h.c.applied, h.c.lastIndex = from.termStart, from.term, from.applied, from.lastIndex
}

// SetTermStart overrides Core.TermStart. An index above Core.Applied makes a leader not ready.
func (h CoreHooks) SetTermStart(index seglog.Index) { h.c.termStart = index }

// Campaign starts an election.
func (h CoreHooks) Campaign() error { return h.c.campaign() }

// Advance processes Raft's output and returns the storage messages.
func (h CoreHooks) Advance(now time.Time) ([]*pb.Message, error) { return h.c.advance(now) }

// Step delivers the first indexes of new segments and the responses to storage messages.
func (h CoreHooks) Step(now time.Time, rolled []seglog.Index, responses []*pb.Message) error {
	if len(rolled) > 0 {
		h.c.segmentsRolled(rolled)
	}
	return h.c.step(now, responses)
}

// TakeDeferred removes and returns the functions passed to Core.Defer.
func (h CoreHooks) TakeDeferred() []func(time.Time) {
	deferred := h.c.deferred
	h.c.deferred = nil
	return deferred
}

// PendingSnapshots returns the number of snapshots that wait to be written.
func (h CoreHooks) PendingSnapshots() int { return len(h.c.pendingSnapshots.queue) }

// TakeSnapshot removes and returns the oldest pending snapshot if its index is at most limit.
func (h CoreHooks) TakeSnapshot(limit seglog.Index) (_ seglog.Index, _ Snapshot, ok bool) {
	pending := h.c.pendingSnapshots
	if len(pending.queue) == 0 || pending.queue[0].index > limit {
		return 0, Snapshot{}, false
	}
	oldest := pending.take()
	return oldest.index, oldest.state, true
}

// Settled reports whether the loop could end without abandoning an accepted entry.
func (h CoreHooks) Settled() bool { return h.c.settled() }

// AppliedTerm returns the term of the last applied entry.
func (h CoreHooks) AppliedTerm() batch.Term { return h.c.appliedTerm }

// Validate returns why a message from another replica would be dropped, or nil.
func (h CoreHooks) Validate(m *pb.Message) error { return h.c.validate(m) }

// Reconcile is Member.Reconcile with a callback, which may run in this turn or a later one.
func (h CoreHooks) Reconcile(now time.Time, term batch.Term, target Target, prove bool, done func(Reconciled, error)) {
	h.c.reconcile(now, term, target, reconcileCall{proof: prove, canceled: func() bool { return false }, done: done})
}

// Progress is Member.Progress within a turn.
func (h CoreHooks) Progress(now time.Time) ([]ReplicaProgress, error) { return h.c.progress(now) }

// IgnoreDisk makes the replica consider its disk fast, whatever it does.
func (h CoreHooks) IgnoreDisk() { h.c.health.measure = func() raftlog.Delay { return raftlog.Delay{} } }

// FailStorage simulates a failed read of the log by Raft.
func (h CoreHooks) FailStorage(err error) {
	h.c.endSolo()
	h.c.storage.failed = err
}

// LoopHooks is the counterpart of CoreHooks for a Loop. Only HeldBytes, Closed and FailWrite may
// run concurrently with a turn.
type LoopHooks[S any] struct{ l *Loop[S] }

// TestHooks returns the hooks of l.
func (l *Loop[S]) TestHooks() LoopHooks[S] { return LoopHooks[S]{l} }

// HeldBytes returns the bytes that were submitted and not released.
func (h LoopHooks[S]) HeldBytes() int {
	h.l.box.mu.Lock()
	defer h.l.box.mu.Unlock()
	return h.l.box.held
}

// Closed reports whether Close has been called.
func (h LoopHooks[S]) Closed() bool {
	h.l.box.mu.Lock()
	defer h.l.box.mu.Unlock()
	return h.l.box.closed
}

// FailWrite simulates a failure of the flushers.
func (h LoopHooks[S]) FailWrite(err error) { h.l.box.Failed(err) }

// Fail takes the replica offline as a failed StateMachine.Apply would.
func (h LoopHooks[S]) Fail(err error) { h.l.check(err) }

// Waiting returns the number of submissions that wait for a leadership transfer.
func (h LoopHooks[S]) Waiting() int { return len(h.l.waiting) }

// Busy describes the work in progress, or returns "" if there is none.
func (h LoopHooks[S]) Busy() string {
	c, w := h.l.core, h.l.snapshots
	if c.offline != nil {
		return ""
	}
	segments := c.log.Segments().Segments()
	active := segments[len(segments)-1].First
	switch {
	case !c.settled():
		return fmt.Sprintf("entries %d to %d", c.applied+1, c.lastIndex)
	case c.rolling == active || c.rollRequested || len(c.boundaries) > 0:
		return fmt.Sprintf("roll of segment %d, segment boundaries %v", active, c.boundaries)
	case h.l.writer.Flushing() || h.rolledUnread(): // the log shows a new segment before the loop knows
		return "a flush"
	case len(c.deferred) > 0:
		return "deferred tasks"
	case w.busy || w.pending.newest() > w.failed:
		return fmt.Sprintf("snapshots up to index %d", w.pending.newest())
	case w.sweep || c.sweepRequested:
		return "segment deletion"
	default:
		return ""
	}
}

func (h LoopHooks[S]) rolledUnread() bool {
	h.l.box.mu.Lock()
	defer h.l.box.mu.Unlock()
	return len(h.l.box.waiting.rolled) > 0
}
