package raftgroup

import (
	"cmp"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// fitness is a leader's judgment of one member. A higher value is better.
type fitness uint8

const (
	silent fitness = iota
	lagging
	current // responds, and has the log up to nearly its end
	leading
)

// planner chooses the next membership change of a configuration that is not joint. It is pure.
//
// A replica enters as a learner and leaves as one, and voters change only through a joint
// configuration. So every step can be reversed until the replica is removed.
//
// A move from the voters A, B, C to A, B, D takes four entries. The first adds D as a learner. Once
// D has caught up, the second enters the joint configuration, in which both sets need a majority.
// The third leaves it, which makes C a learner (finishJoint), and the fourth removes C.
type planner struct {
	members   Membership
	target    Target
	minInSync int
	fitness   func(id uint64) fitness
}

// next returns the first step that is possible now, or nil.
func (p planner) next() *pb.ConfChangeV2 {
	wanted := slices.Concat(p.target.Voters, p.target.Learners)
	for _, id := range p.members.Learners {
		if !slices.Contains(wanted, id) {
			return &pb.ConfChangeV2{Changes: changesOf(pb.ConfChangeRemoveNode, id)}
		}
	}
	for _, id := range wanted {
		if !p.members.Contains(id) {
			return &pb.ConfChangeV2{Changes: changesOf(pb.ConfChangeAddLearnerNode, id)}
		}
	}
	promoted, demoted := p.exchange()
	if len(promoted)+len(demoted) == 0 || !p.staysAvailable(slices.Concat(without(p.members.Voters, demoted), promoted)) {
		return nil
	}
	return &pb.ConfChangeV2{
		Transition: pb.ConfChangeTransitionJointExplicit.Enum(),
		Changes:    slices.Concat(changesOf(pb.ConfChangeAddNode, promoted...), changesOf(pb.ConfChangeAddLearnerNode, demoted...)),
	}
}

// unverified returns the replicas to verify before a step may be taken, or nil if it may be taken
// now; see Target.Verify.
func (p planner) unverified(step *pb.ConfChangeV2) []raftid.Replica {
	voters, guarded := p.members.Voters, false
	for _, change := range step.GetChanges() {
		switch id := []raftid.Replica{raftid.Replica(change.GetNodeId())}; change.GetType() {
		case pb.ConfChangeAddNode:
			voters = slices.Concat(voters, id)
		case pb.ConfChangeAddLearnerNode:
			guarded = guarded || len(p.members.Voters) == 1 || slices.Contains(voters, id[0])
			voters = without(voters, id)
		default:
		}
	}
	verified := func(id uint64) bool {
		return p.isCurrent(id) && slices.Contains(p.target.Verified, raftid.Replica(id))
	}
	if !p.target.Verify || !guarded || majority(voters, verified) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(voters), func(id raftid.Replica) bool { return !p.isCurrent(uint64(id)) })
}

// exchange returns the learners to promote and the voters to demote. While other wanted voters
// still catch up, the Raft group does not shrink: the move may be canceled.
func (p planner) exchange() (promoted, demoted []raftid.Replica) {
	missing := without(p.target.Voters, p.members.Voters)
	for _, id := range missing {
		if p.isCurrent(uint64(id)) {
			promoted = append(promoted, id)
		}
	}
	unwanted := without(p.members.Voters, p.target.Voters)
	for _, id := range unwanted { // a node must not hold two votes
		if slices.ContainsFunc(promoted, func(other raftid.Replica) bool { return sameNode(id, other) }) {
			demoted = append(demoted, id)
		}
	}
	surplus := len(p.members.Voters) + len(promoted) - len(p.target.Voters)
	if len(promoted) < len(missing) {
		surplus = min(surplus, len(promoted))
	}
	rest := without(unwanted, demoted)
	slices.SortStableFunc(rest, func(a, b raftid.Replica) int { return cmp.Compare(p.fitness(uint64(a)), p.fitness(uint64(b))) })
	return promoted, append(demoted, rest[:max(surplus-len(demoted), 0)]...)
}

// staysAvailable reports whether writes go on with the given voters. A joint configuration can be
// left only with both majorities.
func (p planner) staysAvailable(voters []raftid.Replica) bool {
	inSync := min(p.minInSync, len(voters), countVoters(p.members.Voters, p.isCurrent))
	return majority(p.members.Voters, func(id uint64) bool { return p.fitness(id) > silent }) &&
		majority(voters, p.isCurrent) && countVoters(voters, p.isCurrent) >= inSync
}

func (p planner) isCurrent(id uint64) bool { return p.fitness(id) >= current }

func changesOf(kind pb.ConfChangeType, ids ...raftid.Replica) (changes []*pb.ConfChangeSingle) {
	for _, id := range ids {
		changes = append(changes, &pb.ConfChangeSingle{Type: kind.Enum(), NodeId: new(uint64(id))})
	}
	return changes
}

// without returns a new list of the ids that are not in excluded.
func without(ids, excluded []raftid.Replica) []raftid.Replica {
	return slices.DeleteFunc(slices.Clone(ids), func(id raftid.Replica) bool { return slices.Contains(excluded, id) })
}

func sameNode(a, b raftid.Replica) bool { return nodeOf(uint64(a)) == nodeOf(uint64(b)) }
