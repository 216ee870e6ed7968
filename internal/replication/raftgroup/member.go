package raftgroup

import (
	"context"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Peers carries Raft messages to the other replicas of a Raft group. The loop and the flushers call
// it concurrently.
type Peers interface {
	// Send sends each message to the node of its To. It never blocks and takes ownership of the
	// messages, but must not modify entry data. Messages that do not fit are dropped and reported
	// through Member.ReportUnreachable.
	Send(group raftid.Group, messages []*pb.Message)
}

// LinkMonitor is a Peers that can tell a slow link from a stalled one. Without it, a link that
// delivers none of a Raft group's entries for 3 s counts as stalled.
type LinkMonitor interface {
	// Receiving reports whether any part of an append or snapshot, of any Raft group, has arrived
	// from a node within the last second. It must not block.
	Receiving(node uint32) bool
}

// Leadership is a replica's view of its Raft group's leadership.
type Leadership struct {
	Leader raftid.Replica // 0 if unknown
	Term   batch.Term
	Ready  bool // this replica is the leader and serves requests
	// InSync is the ISR in ascending order, including this replica. It is set only on a leader.
	InSync []raftid.Replica
}

// Member is the node's interface to a replica of any Raft group. Its methods are safe for
// concurrent use, and only those with a context block.
type Member interface {
	// Tick advances Raft's clock by 100 ms. Ticks that arrive before the next turn count once.
	Tick()
	// Receive queues a Raft message from another replica. The queue holds 1,024 messages and two
	// windows (see Config.CatchUp), or one window plus one larger message. Messages beyond that or
	// Config.Backlog, and invalid ones, are dropped.
	Receive(m *pb.Message)
	// ReportNodeDown reports that a node's process has exited. If that node was the leader, the
	// replicas campaign in ID order until one wins, without waiting for the election timeout.
	ReportNodeDown(node uint32)
	// ReportUnreachable reports that messages to a node were dropped.
	ReportUnreachable(node uint32)
	// ReportSnapshot reports the result of sending a MsgSnap. It must be called once for each.
	ReportSnapshot(to raftid.Replica, ok bool)
	// TransferLeadership starts a leadership transfer if this replica is the leader and the
	// transferee has nearly caught up. Submissions wait for the transfer for at most 500 ms. The
	// channel is closed when the attempt is over, whether or not leadership has moved.
	TransferLeadership(to raftid.Replica) <-chan struct{}
	// ElectLeader is TransferLeadership on an operator's request. The transferee does not decline
	// it because of earlier faults, only because of those that it still has.
	ElectLeader(to raftid.Replica)
	// ReadIndex returns nil if this replica was a ready leader at some time after the call.
	// Everything committed by then is applied and published. It returns ErrNotLeader if the replica
	// is not the leader or steps down first, ErrOffline, ErrStopped, or the context's error.
	ReadIndex(ctx context.Context) error
	// Leadership returns the replica's current view of its Raft group's leadership.
	Leadership() Leadership
	// Membership returns the Raft group's configuration as this replica has applied it.
	Membership() Membership
	// Reconcile takes at most one step towards target, and waits until that step is committed. It
	// returns ErrNotLeader unless the replica is the ready leader of term, which the caller must
	// have read before it confirmed that target is current. If prove is set and there is no step to
	// take now, it commits one more entry to show that the membership is the newest. It fails like
	// ReadIndex otherwise, and a step may take effect despite an error. A leader leaves a joint
	// configuration without a call.
	Reconcile(ctx context.Context, term batch.Term, target Target, prove bool) (Reconciled, error)
	// Progress returns a leader's view of all members, in ascending order. It fails like ReadIndex,
	// but does not confirm the leadership.
	Progress(ctx context.Context) ([]ReplicaProgress, error)
}

var _ Member = (*Loop[any])(nil)

// Tick implements Member. It does nothing on a nil Loop.
func (l *Loop[S]) Tick() {
	if l != nil && l.core.IsReplicated() {
		l.box.tick()
	}
}

// Receive implements Member. It does nothing on a nil Loop.
func (l *Loop[S]) Receive(m *pb.Message) {
	if l != nil && l.core.IsReplicated() {
		l.box.receive(m)
	}
}

// ReportNodeDown implements Member. It does nothing on a nil Loop.
func (l *Loop[S]) ReportNodeDown(node uint32) {
	l.postIfOnline(func(now time.Time) error {
		l.core.nodeDown(now, node)
		return nil
	})
}

// ReportUnreachable implements Member. It does nothing on a nil Loop.
func (l *Loop[S]) ReportUnreachable(node uint32) {
	l.postIfOnline(func(time.Time) error {
		for _, id := range l.core.membersOn(node) {
			l.core.unreachable(id)
		}
		return nil
	})
}

// ReportSnapshot implements Member. It does nothing on a nil Loop.
func (l *Loop[S]) ReportSnapshot(to raftid.Replica, ok bool) {
	l.postIfOnline(func(now time.Time) error {
		l.core.catchUp.SnapshotSent(now, uint64(to), ok)
		return nil
	})
}

// TransferLeadership implements Member. It does nothing on a nil Loop.
func (l *Loop[S]) TransferLeadership(to raftid.Replica) <-chan struct{} {
	done := make(chan struct{})
	posted := l != nil && l.box.post(func(now time.Time) {
		l.transfers = append(l.transfers, done)
		if l.core.offline == nil {
			l.check(l.core.maybeTransfer(now, to))
		}
	})
	if !posted {
		close(done)
	}
	return done
}

// ElectLeader implements Member. It does nothing on a nil Loop.
func (l *Loop[S]) ElectLeader(to raftid.Replica) {
	l.postIfOnline(func(now time.Time) error {
		err := l.core.maybeTransfer(now, to)
		l.core.election.requested = l.core.node.BasicStatus().LeadTransferee == uint64(to)
		return err
	})
}

// finishTransfers closes the channels of TransferLeadership unless a transfer is in progress.
func (l *Loop[S]) finishTransfers() {
	if len(l.transfers) == 0 || l.core.offline == nil && l.core.node.BasicStatus().LeadTransferee != 0 {
		return
	}
	for _, done := range l.transfers {
		close(done)
	}
	l.transfers = nil
}

// postIfOnline runs f on the loop goroutine of a replicated group, unless the replica is offline
// by then.
func (l *Loop[S]) postIfOnline(f func(now time.Time) error) {
	if l == nil || !l.core.IsReplicated() {
		return
	}
	l.box.post(func(now time.Time) {
		if l.core.offline == nil {
			l.check(f(now))
		}
	})
}

// ReadIndex implements Member.
func (l *Loop[S]) ReadIndex(ctx context.Context) error {
	confirmed := make(chan error, 1)
	posted := l.box.post(func(time.Time) {
		l.core.ReadIndex(func() bool { return ctx.Err() == nil }, func(err error) {
			// The caller goes on to read the published state, which must include this turn.
			l.core.afterPublish = append(l.core.afterPublish, func() { confirmed <- err })
		})
	})
	if !posted {
		return ErrStopped
	}

	select {
	case err := <-confirmed:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Leadership implements Member.
func (l *Loop[S]) Leadership() Leadership {
	return *l.leadership.Load()
}
