package raftgroup

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// Membership is the configuration of a Raft group. The lists are ascending and must not be
// modified.
type Membership struct {
	// Voters are the voters, or the incoming ones of a joint configuration. Outgoing is empty
	// unless the configuration is joint. A voter that is only in Outgoing becomes a learner
	// afterward.
	Voters, Outgoing, Learners []raftid.Replica
	// Index is an applied index at which the configuration holds: that of its entry, or of a later
	// snapshot. A later configuration has a higher Index on every replica.
	Index raftid.Index
}

// Joint reports whether decisions need a majority of both Voters and Outgoing.
func (m Membership) Joint() bool { return len(m.Outgoing) > 0 }

// Votes reports whether a replica is in Voters or Outgoing.
func (m Membership) Votes(id raftid.Replica) bool {
	return slices.Contains(m.Voters, id) || slices.Contains(m.Outgoing, id)
}

// Contains reports whether a replica is a voter or a learner.
func (m Membership) Contains(id raftid.Replica) bool {
	return m.Votes(id) || slices.Contains(m.Learners, id)
}

// quorum reports whether the voters for which holds is true are a majority of each voter set.
func (m Membership) quorum(holds func(id uint64) bool) bool {
	return majority(m.Voters, holds) && (!m.Joint() || majority(m.Outgoing, holds))
}

func majority(voters []raftid.Replica, holds func(id uint64) bool) bool {
	return countVoters(voters, holds) > len(voters)/2
}

func countVoters(voters []raftid.Replica, holds func(id uint64) bool) (count int) {
	for _, id := range voters {
		if holds(uint64(id)) {
			count++
		}
	}
	return count
}

func replicaIDs(ids []uint64) (converted []raftid.Replica) {
	for _, id := range ids {
		converted = append(converted, raftid.Replica(id))
	}
	return converted
}

// alone reports whether id is the only member.
func (m Membership) alone(id raftid.Replica) bool { return m.soleVoter(id) && len(m.Learners) == 0 }

// soleVoter reports whether id is the only voter, and so commits by itself.
func (m Membership) soleVoter(id raftid.Replica) bool {
	return len(m.Voters) == 1 && m.Voters[0] == id && !m.Joint()
}

// membershipIdle reports whether no membership change is in progress.
func (c *Core) membershipIdle() bool {
	r := &c.reconciler
	return !c.members.Joint() && r.proposed <= c.applied && !c.now.Before(r.pursuedUntil)
}

// becomeReplicated makes a replica that has been alone exchange messages and take ticks, until it
// is reopened.
func (c *Core) becomeReplicated() {
	c.endSolo()
	c.replicated.Store(true)
}

// applyMembership applies a membership entry.
func (c *Core) applyMembership(now time.Time, e *pb.Entry) error {
	change, err := snapshot.DecodeChange(e.GetData())
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNewerLog, err)
	}
	// Raft's own result would not do: it may include this replica too early (see includeSelf).
	members, err := c.pendingSnapshots.template.Members.After(change)
	if err != nil {
		return err
	}
	c.setMembers(members, raftid.Index(e.GetIndex()))
	err = c.storage.guard(func() error {
		c.node.ApplyConfChange(change)
		return nil
	})
	if c.termStart > 0 {
		c.logger.Info("membership changed", "index", c.members.Index, "voters", nodesOf(c.members.Voters),
			"outgoing", nodesOf(c.members.Outgoing), "learners", nodesOf(c.members.Learners))
		c.UpdateISR(now)
		c.confirmReadsAlone()
		c.RequestSweep() // a removed replica no longer holds back segments
	}
	return err
}

// setMembers makes m the membership from index on, for everything but Raft.
func (c *Core) setMembers(m snapshot.Members, index raftid.Index) {
	c.pendingSnapshots.template.Members = m
	c.members = Membership{Voters: replicaIDs(m.Voters), Outgoing: replicaIDs(m.Outgoing), Learners: replicaIDs(m.Learners), Index: index}
	c.voters = slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.Voters, m.Outgoing))))
	c.updatePeers()
	if c.termStart > 0 {
		c.resignation.setVoters(c.id, c.voters)
	}
}

// includeSelf adds this replica as a learner to the ConfState of a validated MsgSnap that omits it.
// Raft would ignore that snapshot, but a leader sends its oldest one, which may predate the
// replica. The snapshot's data, which is what gets stored, stays as it is.
func (c *Core) includeSelf(m *pb.Message) {
	if m.GetType() != pb.MsgSnap {
		return
	}
	s, id := m.GetSnapshot().GetMetadata().GetConfState(), uint64(c.id)
	if !slices.Contains(slices.Concat(s.GetVoters(), s.GetVotersOutgoing(), s.GetLearners()), id) {
		s.Learners = append(slices.Clip(s.GetLearners()), id)
	}
}

func nodesOf(ids []raftid.Replica) (nodes []uint32) {
	for _, id := range ids {
		nodes = append(nodes, nodeOf(uint64(id)))
	}
	return nodes
}

// Membership implements Member. It returns the zero value on a nil Loop.
func (l *Loop[S]) Membership() Membership {
	if l == nil {
		return Membership{}
	}
	return *l.membership.Load()
}

// publishMembership makes the applied membership visible to other goroutines.
func (l *Loop[S]) publishMembership() {
	if old := l.membership.Load(); old == nil || old.Index != l.core.members.Index {
		l.membership.Store(new(l.core.members))
	}
}

// A replica that has missed the commit of a membership entry can block all elections, and only a
// leader would tell it:
//
//   - Voters still count on the outgoing ones, which know that they are learners now. If those have
//     the longer logs, they neither vote nor campaign.
//   - A learner with the longest log does not know that it was promoted, and that the others need it.
//
// So pre-votes and their rejections name the sender's last applied entry: its index in Commit and
// its term in RejectHint, which Raft does not use in those messages.

func carriesCommitHint(m *pb.Message) bool {
	return m.GetType() == pb.MsgPreVote || m.GetType() == pb.MsgPreVoteResp && m.GetReject()
}

// attachCommitHint adds the hint to an outgoing message of a type that carries one.
func (c *Core) attachCommitHint(m *pb.Message) {
	if carriesCommitHint(m) {
		m.Commit, m.RejectHint = new(uint64(c.applied)), new(uint64(c.appliedTerm))
	}
}

// followCommitHint commits the entry that a valid message names, if this replica has stored it and
// is in a joint configuration or no voter.
func (c *Core) followCommitHint(m *pb.Message) error {
	if !carriesCommitHint(m) || c.members.Votes(c.id) && !c.members.Joint() || c.incoming != nil {
		return nil
	}
	status := c.node.BasicStatus()
	if status.RaftState == raft.StateLeader || m.GetCommit() <= status.GetCommit() {
		return nil
	}
	if term, err := c.log.Term(m.GetCommit()); err != nil || term != m.GetRejectHint() {
		return nil //nolint:nilerr // the hint is for an entry that this replica lacks or cannot read
	}
	// Raft takes a commit index only from a leader, so the sender poses as one for a moment. Its
	// term keeps out the earlier leaders, which may lack the entry. A pre-vote has the next term.
	term := m.GetTerm()
	if m.GetType() == pb.MsgPreVote {
		term--
	}
	heartbeat := &pb.Message{
		Type: pb.MsgHeartbeat.Enum(), From: m.From, To: m.To, Term: new(max(term, status.GetTerm())), Commit: m.Commit,
	}
	return c.storage.guard(func() error {
		if err := c.node.Step(heartbeat); err != nil {
			return err
		}
		return c.node.ForgetLeader()
	})
}
