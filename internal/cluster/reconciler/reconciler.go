package reconciler

import (
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Round is a round whose metadata is not confirmed yet.
type Round struct {
	group metadata.PartitionID
	term  batch.Term
}

// Begin starts a round with a local replica's leadership. ok is false unless it is the ready leader.
func Begin(group metadata.PartitionID, l raftgroup.Leadership) (_ Round, ok bool) {
	return Round{group, l.Term}, l.Ready
}

// Step holds the arguments of raftgroup.Member.Reconcile.
type Step struct {
	Term   batch.Term
	Target raftgroup.Target
	// Prove is set if the metadata's record of the members is outdated.
	Prove bool

	group    metadata.PartitionID
	revision uint64
	reported seglog.Index // metadata.Placement.Index
}

// Plan returns the round's step. p must come from metadata that was confirmed after Begin, and
// members is the local replica's membership. ok is false if the group is settled.
func (r Round) Plan(p metadata.Placement, members raftgroup.Membership) (_ Step, ok bool) {
	if p.Settled() {
		return Step{}, false
	}
	recorded := p.Reported == p.Revision && slices.Equal(p.Voters, members.Voters) && slices.Equal(p.Learners, members.Learners)
	return Step{
		Term:   r.term,
		Target: raftgroup.Target{Voters: p.Wanted, Learners: p.Observers, Repair: p.Repairing()},
		Prove:  !recorded,
		group:  r.group, revision: p.Revision, reported: p.Index,
	}, true
}

// NeedsVerification returns raftgroup.Target.Verify for a partition. A repair after the loss of a
// disk deletes nothing, and does not wait for it unless only one voter is left.
func NeedsVerification(v *metadata.View, p metadata.Placement, members raftgroup.Membership) bool {
	return len(members.Voters) == 1 || slices.ContainsFunc(members.Voters, func(r seglog.ReplicaID) bool {
		node, _ := v.Node(metadata.NodeOf(r))
		return !slices.Contains(p.Wanted, r) && metadata.IncarnationOf(r) >= node.Admitted
	})
}

// Report returns the report for the result of a successful Reconcile. ok is false if none is due.
func (s Step) Report(result raftgroup.Reconciled) (_ metadata.Report, ok bool) {
	m := result.Membership
	if !result.Proven || m.Joint() {
		return metadata.Report{}, false
	}
	// The proof is newer than the last report, but has a lower index if accept-loss has truncated the log.
	index := max(m.Index, s.reported+1)
	return metadata.Report{PartitionID: s.group, Revision: s.revision, Index: index, Voters: m.Voters, Learners: m.Learners}, true
}
