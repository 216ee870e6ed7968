package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

const (
	// currentWithin is how recently a replica must have had the whole log for a membership change
	// to rely on it.
	currentWithin = 3 * time.Second
	// An outgoing leader offers its leadership every offerInterval. After outgoingTimeout it
	// leaves the joint configuration itself and steps down, which costs an election.
	offerInterval   = electionTicks * tickInterval
	outgoingTimeout = 10 * time.Second
	// targetMemory is how long a membership change counts as in progress after a call of Reconcile
	// with a target that is not reached.
	targetMemory = 10 * time.Second
)

// Target is the membership that a Raft group is to reach. The order of the lists does not matter.
type Target struct {
	// Voters must not be empty. No two of Voters and Learners may be on the same node.
	Voters, Learners []raftid.Replica
	// Repair means that the Raft group lacks redundancy, so its learners catch up first.
	Repair bool
	// Verify holds two kinds of steps back until a majority of the voters that they leave is in
	// Verified, and so could repair the others. One demotes a voter, whose copy is deleted next.
	// The other adds a learner to an only voter, which could then no longer discard corrupt
	// entries.
	Verify bool
	// Verified are the replicas that have read back all their files and found them intact.
	Verified []raftid.Replica
}

func (t Target) check() error {
	if len(t.Voters) == 0 {
		return errors.New("invalid target membership: no voters")
	}
	all := slices.Concat(t.Voters, t.Learners)
	slices.Sort(all)
	for i, id := range all {
		if !validReplica(uint64(id)) || i > 0 && sameNode(id, all[i-1]) {
			return fmt.Errorf("invalid target membership %x: each replica needs a node of its own", all)
		}
	}
	return nil
}

func (t Target) reached(m Membership) bool {
	same := func(a, b []raftid.Replica) bool { return len(a) == len(b) && len(without(a, b)) == 0 }
	return !m.Joint() && same(t.Voters, m.Voters) && same(t.Learners, m.Learners)
}

// Reconciled is the result of Member.Reconcile.
type Reconciled struct {
	// Stepped means that a membership entry was committed, so another step may be possible at once.
	Stepped bool
	// Proven means that an entry proposed during the call was committed with Membership in force.
	// Membership.Index is that entry, so it is higher in each later proof, by any leader.
	Proven     bool
	Membership Membership
	// Unverified are the replicas for whose verification the next step waits; see Target.Verify.
	Unverified []raftid.Replica
}

// reconciler is a leader's state of membership changes. It is empty on other replicas.
type reconciler struct {
	proposed raftid.Index // the latest membership entry of this term
	calls    []reconcileCall
	// From the latest call: Target.Repair, and until when its target counts as pursued.
	repair       bool
	pursuedUntil time.Time

	// When an outgoing leader first and last tried to transfer its leadership, and how often.
	outgoingSince, offeredAt time.Time
	offers                   int
}

// reconcileCall is a call of Reconcile that waits for the entry at index.
type reconcileCall struct {
	index    raftid.Index
	proof    bool
	canceled func() bool
	done     func(Reconciled, error)
	// unverified is Reconciled.Unverified.
	unverified []raftid.Replica
}

// Reconcile implements Member.
func (l *Loop[S]) Reconcile(ctx context.Context, term batch.Term, target Target, prove bool) (Reconciled, error) {
	if err := target.check(); err != nil {
		return Reconciled{}, err
	}
	return callLoop(ctx, l, func(now time.Time, done func(Reconciled, error)) {
		l.core.reconcile(now, term, target, reconcileCall{proof: prove, canceled: func() bool { return ctx.Err() != nil }, done: done})
	})
}

// reconcile proposes the next step toward target, or a proof if call asks for one. A step that is
// already in flight counts as this call's.
func (c *Core) reconcile(now time.Time, term batch.Term, target Target, call reconcileCall) {
	if c.offline != nil {
		call.done(Reconciled{}, c.OfflineError())
		return
	}
	if !c.CaughtUp() || c.term != term {
		call.done(Reconciled{}, ErrNotLeader)
		return
	}
	r := &c.reconciler
	r.repair, r.pursuedUntil = target.Repair, noTime
	if !target.reached(c.members) {
		r.pursuedUntil = now.Add(targetMemory)
	}
	if r.proposed <= c.applied && !c.members.Joint() {
		c.UpdateISR(now)
		plan := planner{c.members, target, c.followers.minInSync, func(id uint64) fitness { return c.fitness(now, id) }}
		change := plan.next()
		call.unverified = plan.unverified(change)
		if change != nil && call.unverified == nil {
			c.proposeChange(change)
		} else if call.proof {
			call.index, _ = c.Propose([]*pb.Entry{{}})
		}
	}
	if r.proposed > c.applied {
		call.index, call.proof = r.proposed, false
	}
	if call.index == 0 { // nothing to do, or a leadership transfer is in progress
		call.done(Reconciled{Membership: c.members, Unverified: call.unverified}, nil)
		return
	}
	r.calls = append(slices.DeleteFunc(r.calls, func(old reconcileCall) bool { return old.canceled() }), call)
}

// fitness judges a member on a leader.
func (c *Core) fitness(now time.Time, id uint64) fitness {
	v := c.followers.peer(id)
	switch {
	case id == uint64(c.id):
		return leading
	case !v.Responsive(now):
		return silent
	case c.fullPeer(id) == nil && (v.match >= c.applied || !v.Behind() && now.Sub(v.caughtUpAt) <= currentWithin):
		return current
	default:
		return lagging
	}
}

// proposeChange proposes a membership entry, and reports whether Raft has accepted it. The replica
// must be a ready leader that has applied all earlier ones.
func (c *Core) proposeChange(change *pb.ConfChangeV2) bool {
	c.becomeReplicated()
	index, err := c.Propose([]*pb.Entry{{Type: pb.EntryConfChangeV2.Enum(), Data: snapshot.EncodeChange(change)}})
	if err == nil {
		c.reconciler.proposed = index
	}
	return err == nil
}

// finishReconcileCalls completes the calls that wait for the last applied entry.
func (c *Core) finishReconcileCalls() {
	r := &c.reconciler
	for len(r.calls) > 0 && r.calls[0].index <= c.applied {
		call, members := r.calls[0], c.members
		r.calls, members.Index = slices.Delete(r.calls, 0, 1), c.applied
		call.done(Reconciled{Stepped: !call.proof, Proven: call.proof, Membership: members, Unverified: call.unverified}, nil)
	}
}

// stopReconciling fails the waiting calls of a leader that steps down or goes offline.
func (c *Core) stopReconciling(err error) {
	for _, call := range c.reconciler.calls {
		call.done(Reconciled{}, err)
	}
	c.reconciler = reconciler{}
}

// finishJoint makes a leader leave a joint configuration, or transfer its leadership to a voter
// that stays. Raft must have no output left. It reports whether Raft may have some now.
func (c *Core) finishJoint(now time.Time) (acted bool, err error) {
	r := &c.reconciler
	if !c.members.Joint() || !c.Ready() || r.proposed > c.applied || c.node.BasicStatus().LeadTransferee != 0 {
		return false, nil
	}
	if r.outgoingSince.IsZero() {
		r.outgoingSince = now
	}
	if slices.Contains(c.members.Voters, c.id) || now.Sub(r.outgoingSince) >= outgoingTimeout {
		r.outgoingSince = noTime
		return c.proposeChange(&pb.ConfChangeV2{}), nil
	}
	candidates := c.transferCandidates(now)
	// A replica ignores the transfer until it has applied the joint configuration too.
	if len(candidates) == 0 || now.Sub(r.outgoingSince) < tickInterval || now.Sub(r.offeredAt) < offerInterval {
		return false, nil
	}
	err = c.transferTo(now, raftid.Replica(candidates[r.offers%len(candidates)]))
	r.offeredAt, r.offers, c.election.requested = now, r.offers+1, true
	return true, err
}
